#!/usr/bin/env bash
# Builds a real Eureka server and an application with Spring's client, and runs tests/system/rolling with them, which writes
# docs/images/rolling.csv and docs/images/rolling.svg.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

tests/system/clients/build.sh spring
tests/system/differential/build.sh
run_suite rolling "$@"
