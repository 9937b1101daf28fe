#!/usr/bin/env bash
# Builds the applications with Spring Cloud's client, at $THERE/spring/boot-*/application/client.jar, and
# beside each an archive of its classes, with which it starts in half the time. The -retry variants also have
# the spring-retry dependency, which is enough to turn on retries, and the -actuator variant has a health endpoint.
set -euo pipefail

for variant in ${SPRING_VARIANTS:-boot-3 boot-4 boot-4.2 boot-3-retry boot-4-retry boot-4-actuator}; do
    line=${variant%-[a-z]*}
    profiles=()
    [ "$variant" = "$line" ] || profiles=("-P${variant##*-}")
    built="$THERE/spring/$variant"
    archive="$built/application/classes.jsa"
    sources=("$HERE/spring/src" "$HERE/spring/$line" "$HERE/spring/build.sh")
    if [ -e "$archive" ] && [ -z "$(find "${sources[@]}" -newer "$archive" -print -quit)" ]; then
        continue
    fi
    mvn --batch-mode --quiet --no-transfer-progress -f "$HERE/spring/$line/pom.xml" \
        "${profiles[@]}" -DbuildDirectory="$built" clean package
    java -Djarmode=tools -jar "$built/client.jar" extract --destination "$built/application" >"$built/extract.log"
    # This run ends once the application's context is set up, before it connects to a registry.
    java -XX:ArchiveClassesAtExit="$archive" -Dspring.context.exit=onRefresh \
        -jar "$built/application/client.jar" name id vip http://127.0.0.1/ '{}' >"$built/archive.log" 2>&1 ||
        { cat "$built/archive.log"; exit 1; }
done
