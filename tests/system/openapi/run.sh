#!/usr/bin/env bash
# Installs openapi-python-client, and runs tests/system/openapi.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

venv=target/openapi/venv
if ! cmp -s tests/system/openapi/requirements.txt "$venv/installed.txt"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r tests/system/openapi/requirements.txt
    cp tests/system/openapi/requirements.txt "$venv/installed.txt"
fi

run_suite openapi "$@"
