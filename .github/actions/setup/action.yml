name: Set up the Debian container
description: Provides the pinned Rust, and newer Go and Node.js than Debian has. The scripts install everything else.
runs:
  using: composite
  steps:
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # The image has no package lists.
    - run: apt-get update -q
      shell: bash
    # The version in rust-toolchain.toml.
    - run: rustup toolchain install --no-self-update
      shell: bash
    - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with:
        go-version: "1.26"
        cache: false
    - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
      with:
        node-version: 20
        package-manager-cache: false
