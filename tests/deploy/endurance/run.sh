#!/usr/bin/env bash
# Soaks a cluster from `init` in a private network namespace. Needs root. The logs stay in target/endurance.
#
# Usage: [NODE_BINARY=FILE] tests/deploy/endurance/run.sh [MINUTES]
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

build_server
script=$PWD/tests/deploy/endurance/soak.py
rm -rf target/endurance
mkdir -p target/endurance
cd target/endurance

# A build must not replace the binary during the run.
cp "$NODE_BINARY" rs-registry
./rs-registry init 127.0.0.1 127.0.0.2 127.0.0.3 --probe-networks 127.0.0.0/8 >init.log
# However the run ends, the kernel stops the nodes with the PID namespace.
PATH=$PATH:/usr/sbin exec unshare --net --pid --mount-proc --kill-child bash -ec '
    ip link set lo up
    . operator/env
    exec python3 -B -u "$@"' bash "$script" "${1:-30}"
