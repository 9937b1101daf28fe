#!/usr/bin/env bash
# Runs the tests of real processes in tests/cluster and tests/white_box, several at a time.
#
# Usage: tests/cluster/run.sh [FILTER | NEXTEST_OPTION]...
#   --run-ignored all  Include the tests that are slow, or need a tool or a privilege.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tests/harness/suite.sh
. tests/harness/suite.sh

build_server
nextest run --test cluster --test white_box "$@"
