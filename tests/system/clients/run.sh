#!/usr/bin/env bash
# Fetches and builds Eureka clients, and runs tests/system/clients with them: all tests, or those given as arguments.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

# CLIENTS="spring python" builds only these, for a run whose filters need no others.
read -ra only <<<"${CLIENTS:-}"
tests/system/clients/build.sh "${only[@]}"
clients=(run_suite clients)
if [ $# -gt 0 ]; then
    "${clients[@]}" "$@"
    exit
fi

# These take minutes, in which they mostly wait. One at a time runs beside the others.
waiting=(deployment:: change_delay:: frozen_node::)
"${clients[@]}" --test-threads=1 "${waiting[@]}" >target/clients-waiting.log 2>&1 &
waiting_tests=$!
failed=0
"${clients[@]}" "${waiting[@]/#/--skip=}" || failed=$?
wait "$waiting_tests" || failed=$?
cat target/clients-waiting.log
exit "$failed"
