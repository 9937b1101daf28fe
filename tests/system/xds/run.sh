#!/usr/bin/env bash
# Installs gRPC for four languages, and Envoy, and runs tests/system/xds with them. With --no-run only the
# test is built.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

[ "${1:-}" != --no-run ] || { build_system_tests; exit; }
tests/system/xds/build.sh
RUST_TEST_THREADS=1 run_suite xds "$@"
