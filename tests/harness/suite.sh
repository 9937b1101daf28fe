# shellcheck shell=bash
# Shared by the suites' run.sh scripts and by CI. Source it with the repository root as the working directory.

# Every suite selects the same packages, so that Cargo reuses their dependencies. It compiles only the requested tests.
# TEST_PROFILE and TEST_FEATURES let a caller reuse a build it already has.
test_profile=${TEST_PROFILE:-quick}
suite_build=(-p rs-registry-suites -p rs-registry-white-box -p rs-registry-workspace-hack --features "${TEST_FEATURES:-}")
# Lets the simulation seed Tokio's scheduler. Changing it recompiles every dependency, so all optimized test builds have
# it, and debug builds do not.
seeded_scheduler=(--config 'target."cfg(all())".rustflags=["--cfg", "tokio_unstable"]')
[ "$test_profile" = dev ] || suite_build+=("${seeded_scheduler[@]}")
optimized_build=("${suite_build[@]}" --profile "$test_profile")

# Builds the server and exports its path as NODE_BINARY, unless that already names one.
build_server() {
    [ -z "${NODE_BINARY:-}" ] || return 0
    cargo build "${optimized_build[@]}" --bin rs-registry || return
    NODE_BINARY=$(cd "${CARGO_TARGET_DIR:-target}/${test_profile/#dev/debug}" && pwd)/rs-registry
    export NODE_BINARY
}

# nextest run|list [NEXTEST_ARG...]: .config/nextest.toml has the groups, timeouts and retries.
nextest() {
    local program
    program=$(.ci/tool cargo-nextest) || return
    "$program" nextest "$1" "${suite_build[@]}" --cargo-profile "$test_profile" "${@:2}"
}

# run_tests PREFIX CARGO_ARG... -- [FILTER | LIBTEST_OPTION]...
#
# Runs the tests whose names start with PREFIX and contain one of the filters, or with --exact equal one. Unlike
# `cargo test`, it fails if any filter matches no test, so a renamed test cannot drop out of CI unnoticed.
run_tests() {
    local prefix=$1 cargo=(cargo test) filters=() options=() selected=() exact='' listing filter name matches
    shift
    while [ "$1" != -- ]; do
        cargo+=("$1")
        shift
    done
    shift
    while [ $# -gt 0 ]; do
        case $1 in
            --skip | --test-threads | --color)
                options+=("$1" "$2")
                shift
                ;;
            --exact) exact=1 ;;
            -*) options+=("$1") ;;
            *) filters+=("$1") ;;
        esac
        shift
    done
    [ "${#filters[@]}" -gt 0 ] || filters=("$prefix")

    listing=$("${cargo[@]}" -- --list "${options[@]}") || return
    for filter in "${filters[@]}"; do
        matches=0
        while read -r name; do
            if [[ $name == "$prefix"* && $name == *"$filter"* && (-z $exact || $name == "$filter") ]]; then
                selected+=("$name")
                matches=$((matches + 1))
            fi
        done < <(sed -n 's/: test$//p' <<<"$listing")
        if [ "$matches" -eq 0 ]; then
            echo "no test matches \"$filter\" in: ${cargo[*]}" >&2
            return 1
        fi
    done

    # --exact would also apply to --skip, but the listing has already left those tests out.
    "${cargo[@]}" -- "${options[@]}" --exact "${selected[@]}"
}

build_system_tests() {
    build_server && cargo test "${optimized_build[@]}" --test system --no-run
}

# run_suite SUITE [FILTER | LIBTEST_OPTION]...: runs one module of tests/system/main.rs, including its ignored tests.
# These suites are about faults and real clients, so their servers have production timers.
run_suite() {
    local suite=$1
    shift
    build_server || return
    TEST_TIMERS=production run_tests "$suite::" "${optimized_build[@]}" --test system -- --include-ignored --nocapture "$@"
}

# isolated COMMAND...: runs a program or a function of this file in new network and mount namespaces. Non-root users also
# get a user namespace. Build first: there is no network.
isolated() {
    local unshare=(unshare --net --mount)
    [ "$(id -u)" -eq 0 ] || unshare+=(--user --map-root-user)
    # `ip netns` registers namespaces under /run, so that is private too.
    CARGO_NET_OFFLINE=true PATH="$PATH:/usr/sbin" "${unshare[@]}" bash -ec '
        mount -t tmpfs tmpfs /run
        ip link set lo up
        . tests/harness/suite.sh
        "$@"' bash "$@"
}

run_isolated_suite() {
    build_system_tests && isolated run_suite "$@"
}
