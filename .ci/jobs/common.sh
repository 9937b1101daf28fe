# shellcheck shell=bash
# Shared by the long jobs. Each is independent of the others and of the gate, and all of them run before a release.
#
# Usage: [CI_SEED=N] .ci/jobs/NAME [--list | [--except] [STEP...]]

# Unlike the gate, test the server without the simulation's injected faults compiled in, unless the job needs them.
export TEST_FEATURES=${job_features:-}
# shellcheck source=.ci/common.sh
. "$(dirname "$0")/../common.sh"
# Also unlike the gate, optimize as a release does, and give every test server the production timers.
export CARGO_PROFILE_QUICK_OPT_LEVEL=2 TEST_TIMERS=production
job=${0##*/}
log_dir=target/ci/$job

# Exported, because each step runs in a new instance of the job's script.
export CI_SEED=${CI_SEED:-$((SRANDOM + 1))}
[[ $CI_SEED =~ ^[1-9][0-9]{0,14}$ ]] || die "invalid CI_SEED \"$CI_SEED\": expected a positive integer"

# with_fresh_seed STEP COMMAND...: prints how to repeat the step, also at the end of its log if it fails.
with_fresh_seed() {
    reproduce="fresh seed $CI_SEED; reproduce with: CI_SEED=$CI_SEED .ci/jobs/$job $1"
    echo "$reproduce"
    trap 'echo "$reproduce"' EXIT
    "${@:2}"
}

# fresh_step NAME TIMEOUT COMMAND...: declares a step whose command uses CI_SEED.
fresh_step() {
    step --tests "$1" "$2" with_fresh_seed "$1" "${@:3}"
}

# build_suites BINARY...: builds the server and these test binaries.
build_suites() {
    cargo build "${optimized_build[@]}" --bin rs-registry "${@/#/--test=}"
}

step tools 20m install_tools curl=curl jq=jq
