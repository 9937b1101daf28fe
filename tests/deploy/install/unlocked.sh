#!/usr/bin/env bash
# Installs the server without the lock file, as a plain `cargo install --path .` does, so that every dependency has its
# newest compatible version. Then a Spring client uses three such nodes while their leader is killed.
set -euo pipefail
cd "$(dirname "$0")/../../.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cargo install --debug --force --path . --root "$target/unlocked" --target-dir "$target"
NODE_BINARY=$target/unlocked/bin/rs-registry CLIENTS=spring tests/system/clients/run.sh spring::spring_boot_3_survives_failover
