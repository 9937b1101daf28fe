# shellcheck shell=bash
# The environment and the step commands that .ci/run and .ci/jobs/ share.

ci_dir=$(dirname "${BASH_SOURCE[0]}")
# shellcheck source=.ci/runner.sh
. "$ci_dir/runner.sh"
cd "$ci_dir/.." || exit

# Variables left over from a debugging session must not change what CI tests.
unset CARGO_TARGET_DIR NODE_BINARY RUSTFLAGS TEST_PROFILE TEST_TIMERS TEST_WORKERS SOAK_SECS CLIENTS SPRING_VARIANTS SEED FAULTS
unset "${!SIM_@}" "${!CHAOS_@}" "${!POWER_CUT_@}" "${!EUREKA_TEST_@}" "${!PROPTEST_@}" "${!NEXTEST_@}"
# Panic messages include their line even without debug info.
export CARGO_PROFILE_DEV_DEBUG=false CARGO_TERM_COLOR=never LONG_SEARCHES=1 PATH="$PATH:/usr/sbin"
# A CI job compiles once. Elsewhere, share the debug build with `cargo test`.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0
. tests/harness/suite.sh

# Every package and feature but the injected faults. Selecting the same ones each time lets Cargo reuse dependencies.
whole_workspace=(--workspace --features rs-registry-api/openapi)

# install_tools [COMMAND=PACKAGE]...: installs the Debian packages that every job needs, and those given, if missing.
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
    .ci/tool cargo-nextest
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

check_rustdoc() {
    RUSTDOCFLAGS="-D warnings" cargo doc "${whole_workspace[@]}" --no-deps --lib
}

# clippy [CARGO_ARG...]
clippy() {
    cargo clippy "${whole_workspace[@]}" "$@" --all-targets -- -D warnings
}

# The tests that compare the manual, the generated code and the OpenAPI document with their sources.
source_tests() {
    cargo test --no-fail-fast "${whole_workspace[@]}" --test docs --test codegen --test openapi
}

# run_nextest BINARY [NEXTEST_ARG...]: runs the tests of one binary, including the ignored ones, against this job's server.
run_nextest() {
    build_server
    nextest run --run-ignored all --test "$@"
}

# with_workers COUNT COMMAND...: gives the test servers this many worker threads instead of four.
with_workers() {
    TEST_WORKERS=$1 "${@:2}"
}

# power_cuts LOG_SEEDS NODE_CUTS NODE_SEED [FILTER...]
power_cuts() {
    POWER_CUT_SEEDS=$1 POWER_CUT_NODE_CUTS=$2 POWER_CUT_SEED=$3 run_nextest power_cut "${@:4}"
}
