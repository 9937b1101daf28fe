#!/usr/bin/env bash
# Fetches and builds Eureka clients in target/clients: all of them, or those given as arguments.
set -euo pipefail
cd "$(dirname "$0")/../../.."

export HERE="$PWD/tests/system/clients"
export THERE="$PWD/target/clients"
mkdir -p "$THERE"

[ $# -gt 0 ] || set -- $(cd "$HERE" && dirname -- */build.sh)
for client in "$@"; do
    echo "--- building $client"
    "$HERE/$client/build.sh"
done
