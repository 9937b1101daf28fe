# shellcheck shell=bash
# Shared by the suites' run.sh scripts and by CI. Source it with the repository root as the working directory.

# Lets the simulation seed Tokio's scheduler. Changing it recompiles every dependency, so all optimized test builds have
# it, and debug builds do not.
seeded_scheduler=(--config 'target."cfg(all())".rustflags=["--cfg", "tokio_unstable"]')

# Cargo arguments for optimized test builds. TEST_PROFILE and TEST_FEATURES let a caller reuse a build it already has.
optimized_build=(-p rs-registry-suites --profile "${TEST_PROFILE:-quick}" --features "${TEST_FEATURES:-}")
[ "${TEST_PROFILE:-}" = dev ] || optimized_build+=("${seeded_scheduler[@]}")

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
    cargo test "${optimized_build[@]}" --test system --no-run
}

# run_suite SUITE [FILTER | LIBTEST_OPTION]...: runs one module of tests/system/main.rs, including its ignored tests.
# These suites are about faults and real clients, so their servers have production timers.
run_suite() {
    local suite=$1
    shift
    TEST_TIMERS=production run_tests "$suite::" "${optimized_build[@]}" --test system -- --include-ignored --nocapture "$@"
}

# Like run_suite, in new network and mount namespaces. Non-root users also get a user namespace.
run_isolated_suite() {
    local unshare=(unshare --net --mount)
    [ "$(id -u)" -eq 0 ] || unshare+=(--user --map-root-user)
    build_system_tests || return
    # `ip netns` registers namespaces under /run, so that is private too.
    CARGO_NET_OFFLINE=true PATH="$PATH:/usr/sbin" "${unshare[@]}" bash -ec '
        mount -t tmpfs tmpfs /run
        ip link set lo up
        . tests/harness/suite.sh
        run_suite "$@"' bash "$@"
}
