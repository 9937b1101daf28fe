# shellcheck shell=bash
# The gate's rule for flaky tests, which CONTRIBUTING.md explains. .ci/self-test tests it.

flaky_reruns=3
# crates/testkit/src/safety.rs prints this after a hang, a lost write, a divergence or a server's panic.
safety_report='--- safety check failed: '

# failed_tests OUTPUT_FILE: prints the names in libtest's closing list of failures. Fails unless the run reached its
# summary, and the summary counts as many.
failed_tests() {
    awk '
        /^failures:$/ { count = 0; in_list = 1; next }
        in_list && /^    [^ ]+$/ { names[++count] = $1; next }
        { in_list = 0 }
        /^test result: FAILED\. / { reported = $6 }
        END {
            if (count == 0 || count != reported) exit 1
            for (i = 1; i <= count; i++) print names[i]
        }' "$1"
}

# with_reruns RUNNER [FILTER | LIBTEST_OPTION]...
#
# RUNNER is a function or a program that takes the same arguments, and must not pass --nocapture. Each test that fails
# is then run alone, and must pass every rerun. The runner's summary lists the "flaky:" lines.
with_reruns() {
    local runner=$1 output failed name attempt
    output=$(mktemp)
    # shellcheck disable=SC2064 # The variable is out of scope on exit.
    trap "rm -f '$output'" EXIT
    # Otherwise the status would be that of tee, and every failure would pass.
    set -o pipefail
    if "$@" 2>&1 | tee "$output"; then
        return 0
    fi

    if grep -aF -e "$safety_report" "$output"; then
        echo "no rerun: the lines above show that a guarantee may be broken" >&2
        return 1
    fi
    if ! failed=$(failed_tests "$output"); then
        echo "no rerun: the run did not end with a list of failed tests" >&2
        return 1
    fi
    for name in $failed; do
        for attempt in $(seq "$flaky_reruns"); do
            echo "rerun $attempt of $flaky_reruns: $name"
            "$runner" --include-ignored --exact "$name" || return
        done
        echo "flaky: $name"
    done
}
