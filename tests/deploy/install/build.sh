#!/usr/bin/env bash
# Checks, with a stub compiler, that deploy/build.sh compiles once by default, and that PGO=1 compiles the native
# binary twice, optimizes only the x86-64 binary for size, and enforces the size limit.
set -euo pipefail
cd "$(dirname "$0")/../../.."
fail() { echo "build: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp --parents deploy/build.sh packaging/release/tools.sh "$work"
cd "$work"
unset CARGO_PROFILE_DIST_OPT_LEVEL CARGO_TARGET_DIR INSTALL_TOOLS PGO RUSTFLAGS
PATH=$work/bin:$PATH

# stub PATH: creates a script from standard input.
stub() {
    mkdir -p "$(dirname "$1")"
    { echo '#!/usr/bin/env bash'; cat; } >"$1"
    chmod +x "$1"
}
stub bin/make </dev/null
stub bin/musl-gcc </dev/null
stub bin/aarch64-linux-musl-gcc </dev/null
stub bin/x86_64-linux-musl-gcc </dev/null
stub bin/rustup <<<'cat installed'
stub packaging/train.sh <<<'echo train >>calls'
stub binary <<<'echo "opt.tcache_max: 8192"'
stub bin/cargo <<'END'
grep -oE 'profile-(generate|use)' <<<"$CARGO_ENCODED_RUSTFLAGS" >>calls || echo "$1" >>calls
until [ "$1" = --target ]; do shift || exit; done
echo "${2%%-*}=${CARGO_PROFILE_DIST_OPT_LEVEL:-default}" >>levels
install -D binary "$4/$2/dist/rs-registry"
END

expect_calls() {
    : >calls
    deploy/build.sh >/dev/null
    [ "$(xargs <calls)" = "$1" ] || fail "expected \"$1\", got \"$(xargs <calls)\""
}

expect_levels() {
    : >levels
    deploy/build.sh amd64 arm64 >/dev/null
    [ "$(uniq levels | xargs)" = "$1" ] || fail "expected the optimization levels \"$1\", got \"$(xargs <levels)\""
}

expect_error() {
    if deploy/build.sh >log 2>&1 || ! grep -q "$1" log; then
        fail "expected the error \"$1\", got \"$(cat log)\""
    fi
}

printf '%s-unknown-linux-musl\n' x86_64 aarch64 >installed
expect_calls build
PGO=0 expect_calls build
PGO=1 expect_error "rustup component add llvm-tools"
echo llvm-tools >>installed
PGO=1 expect_calls "profile-generate train profile-use"
expect_levels "x86_64=default aarch64=default"
PGO=1 expect_levels "x86_64=s aarch64=default"
echo exit >>binary
truncate --size 26000000 binary
PGO=1 expect_calls "profile-generate train profile-use"
truncate --size 26000001 binary
PGO=1 expect_error "exceeds the limit"
expect_calls build
stub binary </dev/null
expect_error "without the allocator settings"
echo "build: passed"
