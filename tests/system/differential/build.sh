#!/usr/bin/env bash
# Builds a real Eureka server, at target/differential/server.jar.
set -euo pipefail
cd "$(dirname "$0")/../../.."

mvn --batch-mode --quiet -f tests/system/differential/server/pom.xml -DbuildDirectory="$PWD/target/differential" package
