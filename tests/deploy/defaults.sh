#!/usr/bin/env bash
# Compares the settings that every generator produces with the binary's defaults. Installs Helm with .ci/tool.
# Set NODE_BINARY to an absolute path to use that server instead of building one.
set -euo pipefail
cd "$(dirname "$0")/../.."

venv=target/deploy-check/venv
python3 -m venv "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check pyyaml
[ -n "${NODE_BINARY:-}" ] || cargo build -q --bin rs-registry
helm=$(.ci/tool helm)
"$venv/bin/python" tests/deploy/check/defaults.py "$helm" "${NODE_BINARY:-${CARGO_TARGET_DIR:-target}/debug/rs-registry}"
