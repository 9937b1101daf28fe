#!/usr/bin/env bash
# Runs the admission model in an optimized build. Pass --ignored for the larger bounds.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/harness/suite.sh

run_tests "" "${optimized_build[@]}" --test model -- --nocapture --test-threads 1 "$@"
