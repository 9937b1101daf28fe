#!/usr/bin/env bash
# Builds a real Eureka server and runs tests/system/differential against it.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

tests/system/differential/build.sh
export EUREKA_TEST_SERVER_JAR="$PWD/target/differential/server.jar"

run_suite differential "$@"
