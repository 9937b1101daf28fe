#!/usr/bin/env bash
# Builds Spring Cloud Gateway with the routes of application.yaml, at $THERE/gateway/gateway.jar.
set -euo pipefail

jar="$THERE/gateway/gateway.jar"
if [ ! -e "$jar" ] || [ -n "$(find "$HERE/gateway" -newer "$jar" -print -quit)" ]; then
    mvn --batch-mode --quiet --no-transfer-progress -f "$HERE/gateway/pom.xml" \
        -DbuildDirectory="$THERE/gateway" clean package
fi
