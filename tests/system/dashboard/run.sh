#!/usr/bin/env bash
# Installs Chromium and the modules that control it, and runs tests/system/dashboard. Screenshots go to target/dashboard; those
# of the manual are copied into docs/images/ with PICTURES=docs. With --install, no test runs.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

missing=()
command -v chromium >/dev/null || missing+=(chromium fonts-dejavu-core)
command -v node >/dev/null || missing+=(nodejs)
command -v npm >/dev/null || missing+=(npm)
command -v faketime >/dev/null || missing+=(faketime)
if [ "${#missing[@]}" -gt 0 ]; then
    as_root=()
    [ "$(id -u)" -eq 0 ] || as_root=(sudo)
    "${as_root[@]}" apt-get update -q
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}"
fi

there="$PWD/target/dashboard"
if ! cmp -s tests/system/dashboard/browser/package-lock.json "$there/node_modules/installed.json"; then
    mkdir -p "$there"
    cp tests/system/dashboard/browser/package.json tests/system/dashboard/browser/package-lock.json "$there/"
    (cd "$there" && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error)
    cp "$there/package-lock.json" "$there/node_modules/installed.json"
fi

[ "${1:-}" != --install ] || exit 0

run_suite dashboard "$@"

if [ "${PICTURES:-}" = docs ]; then
    cp "$there/demo.png" docs/images/dashboard-demo.png
    cp "$there/incident-overview-desktop-light.png" docs/images/dashboard-now.png
    cp "$there/incident-application-desktop-light.png" docs/images/dashboard-application.png
    cp "$there/incident-overview-phone-dark.png" docs/images/dashboard-phone.png
fi
