#!/usr/bin/env bash
# Installs the last commit as users do, by `cargo install --git`, and runs `dev` of that program and of this checkout's:
# both serve, and take the same memory. What only a checkout has (settings of cargo, changed dependencies) shows here.
# Not to be run beside other suites: for a moment the program that they start is the installed one.
set -euo pipefail
cd "$(dirname "$0")/../../.."

# For three nodes.
most_more_kib=$((3 * 1024))
http_port=${HTTP_PORT:-28761}
peer_port=${PEER_PORT:-29761}
export RS_REGISTRY_THREADS=${TEST_WORKERS:-4}

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# With the revision, because cargo would take generated code of another commit for that of this one.
CARGO_TARGET_DIR="$target" cargo install --quiet --debug --locked --force --root "$target/installed" \
    --git "file://$PWD" --rev "$(git rev-parse HEAD)" rs-registry
cargo build --quiet --bin rs-registry

ready() {
    local port
    for port in "$http_port" $((http_port + 1)) $((http_port + 2)); do
        curl -sf "http://127.0.0.1:$port/readyz" >/dev/null || return 1
    done
}

# The memory of the three nodes that PROGRAM's `dev` starts, in KiB.
memory() {
    local log=$target/installed/dev.log dev total=0 node
    "$1" dev --ephemeral --http-port "$http_port" --peer-port "$peer_port" >"$log" 2>&1 &
    dev=$!
    for _ in $(seq 600); do
        ! ready || break
        kill -0 "$dev" 2>/dev/null || break
        sleep 0.1
    done
    ready || { echo "$1 dev does not serve:" >&2; cat "$log" >&2; kill "$dev" 2>/dev/null; return 1; }
    for _ in $(seq 300); do
        curl -sf "http://127.0.0.1:$http_port/eureka/apps" >/dev/null
    done
    for node in $(pgrep -P "$dev"); do
        total=$((total + $(awk '/^RssAnon:/ {print $2}' "/proc/$node/status")))
    done
    kill -INT "$dev"
    wait "$dev"
    echo "$total"
}

checkout=$(memory "$target/debug/rs-registry")
installed=$(memory "$target/installed/bin/rs-registry")
echo "install: three nodes take $installed KiB as installed, and $checkout KiB as built here"
if [ "$installed" -gt $((checkout + most_more_kib)) ]; then
    echo "the installed program takes more memory than the one that is built here" >&2
    exit 1
fi
