#!/usr/bin/env bash
# Installs the tools that tests/system/chaos needs to inject faults, and runs it. With --no-run it is only built.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

missing=()
compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null || missing+=(libfaketime)
command -v ip >/dev/null || missing+=(iproute2)
command -v strace >/dev/null || missing+=(strace)
if [ "${#missing[@]}" -gt 0 ]; then
    as_root=()
    [ "$(id -u)" -eq 0 ] || as_root=(sudo)
    "${as_root[@]}" apt-get update -q
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}"
fi

# A mixed cluster uses the latest release by default; see topology.rs.
if [ -n "${CHAOS_LEADER:-}" ] && [ -z "${RELEASED_BINARY:-}" ]; then
    RELEASED_BINARY=$(tests/upgrade/run.sh --print-binary)
    export RELEASED_BINARY
fi

# Each client and each node has up to a thousand connections.
ulimit -Sn "$(ulimit -Hn)"

# Tests the program as it is released: optimized.
[ "${1:-}" != --no-run ] || { build_system_tests; exit; }
# Isolated, so that an interrupted run leaves no bridges or mounts behind to break the next one.
RUST_TEST_THREADS=2 run_isolated_suite chaos "$@"
