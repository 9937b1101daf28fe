name: CI

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
    inputs:
      macos-profile:
        description: The Cargo profile of the macOS binaries
        type: string
        required: true

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      # The setup action installs the version in rust-toolchain.toml.
      image: rust:1-bookworm
      # The suites trace processes and create namespaces, and orphaned processes must be reaped.
      options: --privileged --init
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The upgrade suite builds earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: logs-${{ github.run_attempt }}
          path: |
            target/ci
            target/chaos
            target/hangs
            /tmp/rs-test-*

  # The gate has no access to the real base image.
  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: sudo CONTAINERS_DOCKER_HOST=unix:///var/run/docker.sock tests/deploy/containers/run.sh --whole-dockerfile

  macos:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: darwin-arm64, runner: macos-15 }
          - { platform: darwin-amd64, runner: macos-15-intel }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    env:
      CARGO_PROFILE: ${{ inputs.macos-profile || 'dev' }}
      CARGO_PROFILE_DIST_STRIP: symbols
      BINARY: target/${{ inputs.macos-profile || 'debug' }}/rs-registry
      # The C compiler would otherwise target the runner's version.
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install --no-self-update
      - run: cargo build --locked --profile "$CARGO_PROFILE" -p rs-registry
      - run: /bin/bash tests/deploy/install/smoke.sh "$BINARY"
      - run: cargo test --locked
      - run: NODE_BINARY=$PWD/$BINARY cargo test --locked -p rs-registry-suites -p rs-registry-white-box --test cluster --test white_box
      - if: inputs.macos-profile
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.platform }}
          path: ${{ env.BINARY }}
          if-no-files-found: error
          overwrite: true
