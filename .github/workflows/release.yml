name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  RELEASE_IMAGE: ghcr.io/${{ github.repository }}

defaults:
  run:
    shell: bash

jobs:
  # Rejects a wrong tag before anything is built.
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: packaging/release/notes.sh "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"

  ci:
    needs: tag
    uses: ./.github/workflows/ci.yml
    with:
      macos-profile: dist

  package:
    needs: ci
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The ARM64 cross build needs Debian's multiarch packages, and the image test creates namespaces.
    container:
      image: rust:1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: darwin-*
          path: target/macos
      - run: >-
          deploy/release.sh
          darwin-amd64=target/macos/darwin-amd64/rs-registry
          darwin-arm64=target/macos/darwin-arm64/rs-registry
        env:
          INSTALL_TOOLS: "1"
          DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER }}
      - run: SYFT=$(.ci/tool syft) packaging/release/sbom.sh "target/release-${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release
          path: target/release-*/*
          if-no-files-found: error
          overwrite: true

  # The only job with write access. It compiles nothing, and uses the runner's skopeo, Helm and jq.
  publish:
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write # the GitHub release
      packages: write # the image and the chart
      id-token: write # signing the attestations
      attestations: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
          path: target
      - run: echo "RELEASE_DIR=target/release-${GITHUB_REF_NAME#v}" >>"$GITHUB_ENV"
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - id: push
        run: packaging/release/push.sh "$RELEASE_DIR" "$RELEASE_IMAGE" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-checksums: ${{ env.RELEASE_DIR }}/SHA256SUMS
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-name: ${{ steps.push.outputs.image }}
          subject-digest: ${{ steps.push.outputs.image-digest }}
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-name: ${{ steps.push.outputs.chart }}
          subject-digest: ${{ steps.push.outputs.chart-digest }}
      - run: |
          packaging/release/notes.sh "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" >target/notes
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "$GITHUB_REF_NAME" --notes-file target/notes "$RELEASE_DIR"/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
