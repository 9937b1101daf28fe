name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        job: [clients, cluster, deployment, durability, ecosystem, faults, release, simulation]
        include:
          # The kubelets of that suite need cgroup v1. Ubuntu has used only v2 by default since 21.10, and GitHub has
          # retired its last runner with v1, ubuntu-20.04.
          - { job: deployment, options: --except kubernetes }
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # See ci.yml.
    container:
      image: rust:1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: Install the servers of the Kubernetes recipe
        if: matrix.job == 'ecosystem'
        run: |
          apt-get update -q && apt-get install -qy --no-install-recommends etcd-server
          for name in kube-apiserver kubectl; do
            curl -fsSL -o "/usr/local/bin/$name" "https://dl.k8s.io/v1.34.3/bin/linux/amd64/$name"
            chmod +x "/usr/local/bin/$name"
          done
      - run: .ci/jobs/${{ matrix.job }} ${{ matrix.options }}
      - if: failure() || cancelled()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: logs-${{ matrix.job }}-${{ github.run_attempt }}
          path: |
            target/ci
            target/chaos
            target/hangs
            /tmp/rs-test-*

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install --no-self-update
      - run: .ci/advisories
