#!/usr/bin/env bash
# Installs Chromium and an OpenID provider, and runs tests/identity. Screenshots go to target/identity.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/harness/suite.sh

missing=()
command -v chromium >/dev/null || missing+=(chromium fonts-dejavu-core)
command -v node >/dev/null || missing+=(nodejs)
command -v npm >/dev/null || missing+=(npm)
if [ "${#missing[@]}" -gt 0 ]; then
    as_root=()
    [ "$(id -u)" -eq 0 ] || as_root=(sudo)
    "${as_root[@]}" apt-get update -q
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}"
fi

work_dir=$PWD/target/identity
mkdir -p "$work_dir"
if ! cmp -s tests/identity/browser/package-lock.json "$work_dir/node_modules/installed.json"; then
    cp tests/identity/browser/package.json tests/identity/browser/package-lock.json "$work_dir/"
    (cd "$work_dir" && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error)
    cp "$work_dir/package-lock.json" "$work_dir/node_modules/installed.json"
fi
# Node.js resolves modules relative to the script.
cp tests/identity/browser/*.js "$work_dir/"

run_suite identity "$@"
