# shellcheck shell=bash
# The part of the gate's rule for flaky tests that .config/nextest.toml cannot express. .ci/self-test tests both.

# crates/testkit/src/safety.rs prints this after a hang, a lost write, a divergence or a server's panic.
safety_report='--- safety check failed: '
# nextest's status for an attempt that timed out or was ended by a signal.
abnormal_attempt='^ *TRY [0-9]+ (TMT|TIMEOUT|ABORT|ABRT|BUS|ILL|KILL|SEGV|SIG)'

# rejecting_unsafe_retries COMMAND...: runs nextest, and fails if a test passed only after such a failure.
rejecting_unsafe_retries() {
    local output status=0
    output=$(mktemp)
    # Otherwise the status would be that of tee, and every failure would pass.
    set -o pipefail
    "$@" 2>&1 | tee "$output" || status=$?
    if grep -aE -e "$safety_report" -e "$abnormal_attempt" "$output" | sed 's/^ */no retry counts after: /'; then
        status=1
    fi
    rm "$output"
    return "$status"
}
