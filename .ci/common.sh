# shellcheck shell=bash
# The environment and the step commands that .ci/run and .ci/full share.

ci_dir=$(dirname "${BASH_SOURCE[0]}")
# shellcheck source=.ci/runner.sh
. "$ci_dir/runner.sh"
cd "$ci_dir/.." || exit

# Variables left over from a debugging session must not change what CI tests.
unset CARGO_TARGET_DIR NODE_BINARY RUSTFLAGS TEST_PROFILE TEST_TIMERS TEST_WORKERS SOAK_SECS CLIENTS SEED FAULTS
unset "${!SIM_@}" "${!CHAOS_@}" "${!POWER_CUT_@}" "${!EUREKA_TEST_@}" "${!PROPTEST_@}"
# Panic messages include their line even without debug info.
export CARGO_PROFILE_DEV_DEBUG=false CARGO_TERM_COLOR=never LONG_SEARCHES=1 PATH="$PATH:/usr/sbin"
# A CI job compiles once. Elsewhere, share the debug build with `cargo test`.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0
. tests/harness/suite.sh

# Every package and feature but the injected faults. Selecting the same ones each time lets Cargo reuse dependencies.
whole_workspace=(--workspace --features rs-registry-api/openapi)

# The tests of tests/cluster that need the machine to themselves, and have their own steps.
# shellcheck disable=SC2034 # The scripts that source this file use it.
separate_cluster_tests=(workers::soak_ quota::memory_limit_ quota::every_route::)

# install_tools [COMMAND=PACKAGE]...: installs the Debian packages that both tiers need, and those given, if missing.
install_tools() {
    local entry missing=() as_root=()
    for entry in make=make cc=gcc mvn=maven node=nodejs npm=npm strace=strace \
        ip=iproute2 go=golang-go gdb=gdb "$@"; do
        command -v "${entry%=*}" >/dev/null || missing+=("${entry#*=}")
    done
    python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3 python3-venv)
    compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null || missing+=(libfaketime)
    if [ "${#missing[@]}" -gt 0 ]; then
        [ "$(id -u)" -eq 0 ] || as_root=(sudo)
        "${as_root[@]}" apt-get update -q
        "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}"
    fi
    # Installs the toolchain and components of rust-toolchain.toml. Needs no network if they are present.
    ! command -v rustup >/dev/null || rustup toolchain install --no-self-update
    cargo fetch --locked
}

# Large downloads that no build needs.
install_test_tools() {
    install_tools chromium=chromium faketime=faketime
    tests/deploy/containers/engine.sh --install
}

# The cache holds compiled third-party crates only, for checkouts without a target directory. Cargo checks their
# fingerprints, so an outdated entry costs time but cannot change a result; the key only decides when to replace it.
cache_root=${XDG_CACHE_HOME:-$HOME/.cache}/rs-registry/dependencies
cache_entry() {
    echo "$cache_root/$(cat Cargo.lock Cargo.toml crates/workspace-hack/Cargo.toml rust-toolchain.toml .ci/common.sh | sha256sum | cut -c1-16)"
}

restore_cache() {
    local entry
    if [ ! -d target/debug ] && [ ! -d target/quick ]; then
        for entry in "$cache_root"/*/; do
            [ ! -d "$entry" ] || cp -a "$entry." target/
        done
    fi
}

save_cache() {
    local entry staging=$cache_root.new profile
    entry=$(cache_entry)
    [ ! -d "$entry" ] || return 0
    rm -rf "$staging"
    mkdir -p "$staging"
    cp -a target/debug target/quick "$staging/"
    # Cargo cleans only a directory with this standard tag.
    echo 'Signature: 8a477f597d28d172789f06886806bc55' >"$staging/CACHEDIR.TAG"
    # Cargo tracks workspace crates by modification time, which is not reliable across checkouts.
    for profile in dev quick; do
        cargo clean --workspace --profile "$profile" --target-dir "$staging"
    done
    rm -rf "$staging"/*/incremental "$cache_root"
    mkdir -p "$cache_root"
    mv "$staging" "$entry"
}

deny() {
    local cargo_deny
    cargo_deny=$(.ci/tool cargo-deny)
    "$cargo_deny" --workspace --locked check licenses bans sources
}

build_debug() {
    cargo test --no-run
    cargo test --no-run -p rs-registry-suites --test cluster --test power_cut --test upgrade
}

check_rustdoc() {
    RUSTDOCFLAGS="-D warnings" cargo doc "${whole_workspace[@]}" --no-deps --lib
}

# clippy [CARGO_ARG...]
clippy() {
    cargo clippy "${whole_workspace[@]}" "$@" --all-targets -- -D warnings
}

# The tests that compare the manual, the generated code and the OpenAPI document with their sources.
source_tests() {
    cargo test "${whole_workspace[@]}" --test docs --test codegen --test openapi
}

# system_unit_tests [FILTER...]: the tests in tests/system/main.rs that need no external tools.
system_unit_tests() {
    run_tests '' "${optimized_build[@]}" --test system -- "$@"
}

# with_optimized_server COMMAND...: runs debug builds of tests against the optimized server.
with_optimized_server() {
    # Points target/quick/rs-registry at this tier's build; the simulation writes the same path.
    build_system_tests || return
    NODE_BINARY=$PWD/target/quick/rs-registry "$@"
}

# optimized_cluster_tests [LIBTEST_ARG...]: some of the ignored tests generate more load than a debug build can handle.
optimized_cluster_tests() {
    # A test has about three servers, and many have leases of a few seconds, so only two run at a time.
    # The two skipped functions are entry points of subprocesses, not tests.
    RUST_TEST_THREADS=2 with_optimized_server run_tests '' -p rs-registry-suites --test cluster -- \
        --skip upgrade::next_version_entry_point --skip run::service_entry_point "$@"
}

# with_workers COUNT COMMAND...: gives the test servers this many worker threads instead of four.
with_workers() {
    TEST_WORKERS=$1 "${@:2}"
}

# soak SECONDS FILTER: each matching test loads a cluster for this long, with its own number of worker threads.
soak() {
    SOAK_SECS=$1 optimized_cluster_tests --ignored --nocapture --test-threads 1 "$2"
}

# power_cuts LOG_SEEDS NODE_CUTS NODE_SEED [FILTER...]
power_cuts() {
    # The skipped function is the entry point of a subprocess, not a test.
    POWER_CUT_SEEDS=$1 POWER_CUT_NODE_CUTS=$2 POWER_CUT_SEED=$3 run_tests '' -p rs-registry-suites --test power_cut -- \
        --include-ignored --nocapture --skip log::log_writer_entry_point "${@:4}"
}

# These are quick, so both tiers run them first and report simple mistakes early.
declare_static_checks() {
    step self-test 10m .ci/self-test
    step fmt 5m cargo fmt --all --check
    step lint 10m .ci/lint/run
    # The timeout allows for compiling cargo-deny on a machine without micromamba.
    step deny 30m deny
    step features 5m .ci/check-features
}
