#!/usr/bin/env bash
# Builds the Armeria, Micronaut and Stork drivers at $THERE/frameworks/*/client.jar, with their dependencies in lib.
set -euo pipefail

built="$THERE/frameworks"
newer() { find "$HERE/frameworks" "$HERE/netflix/shared/client/Lines.java" ! -name '*.rs' -newer "$built/done" -print -quit; }
if [ ! -e "$built/done" ] || [ -n "$(newer)" ]; then
    mvn --batch-mode --quiet --no-transfer-progress -f "$HERE/frameworks/pom.xml" -DbuildDirectory="$built" clean package
    touch "$built/done"
fi
