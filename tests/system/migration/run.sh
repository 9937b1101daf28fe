#!/usr/bin/env bash
# Builds a real Eureka server and real clients, and runs tests/system/migration with them.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

tests/system/clients/build.sh python javascript go spring
echo "--- building the Eureka server"
tests/system/migration/server/build.sh
# The tests run in parallel, as they mostly wait for JVMs and leases.
RUST_TEST_THREADS=3 run_suite migration "$@"
