#!/usr/bin/env bash
# Builds target/gameday/clients/application/clients.jar, and a class data archive that its JVMs share.
set -euo pipefail
cd "$(dirname "$0")"

built="$(cd ../../.. && pwd)/target/gameday/clients"
archive="$built/application/classes.jsa"
if [ -e "$archive" ] && [ -z "$(find . -newer "$archive" -print -quit)" ]; then
    exit
fi
mvn --batch-mode --quiet --no-transfer-progress -DbuildDirectory="$built" clean package
java -Djarmode=tools -jar "$built/clients.jar" extract --destination "$built/application" >"$built/extract.log"
# This run exits once the context is set up, before it connects to a registry.
java -XX:ArchiveClassesAtExit="$archive" -XX:TieredStopAtLevel=1 -Dspring.context.exit=onRefresh \
    -jar "$built/application/clients.jar" 127.0.0.1 http://127.0.0.1/ 1000 \
    <<<"start archive-1 archive 0 true" >"$built/archive.log" 2>&1 ||
    { cat "$built/archive.log"; exit 1; }
