#!/usr/bin/env bash
# Runs real Spring clients through faults against rs-registry and Eureka; see "Game day" in docs/reference/benchmarks.md.
# Needs root, Python 3.15, a JDK and Maven. Set NODE_BINARY to an absolute path to skip the server's build.
#
# Usage: benches/gameday/run.sh [--target TARGET]... [--runs N] [--jobs N] [--output DIRECTORY] [SCENARIO...]
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PATH:/usr/sbin

if [ "$(id -u)" -ne 0 ]; then
    echo "the game day creates network namespaces: run it as root" >&2
    exit 2
fi

missing=()
command -v ip >/dev/null || missing+=(iproute2)
command -v nginx >/dev/null || missing+=(nginx)
if [ "${#missing[@]}" -gt 0 ]; then
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}"
fi

if [ -z "${NODE_BINARY:-}" ]; then
    cargo build --release --locked -p rs-registry --target-dir target
    export NODE_BINARY=$PWD/target/release/rs-registry
fi
tests/system/migration/server/build.sh
benches/gameday/clients/build.sh

# However the run ends, the kernel removes its processes, links and mounts with these namespaces.
# `ip netns` registers namespaces under /run, so that is private too.
exec unshare --net --mount --pid --mount-proc --kill-child bash -ec '
    . tests/harness/network.sh
    require_empty_network
    mount -t tmpfs tmpfs /run
    ip link set lo up
    exec python3 -B benches/gameday/main.py "$@"' bash "$@"
