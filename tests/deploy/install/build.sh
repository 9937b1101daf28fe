#!/usr/bin/env bash
# Checks, with a stub compiler, that deploy/build.sh compiles once by default, and twice with PGO=1.
set -euo pipefail
cd "$(dirname "$0")/../../.."
fail() { echo "build: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp --parents deploy/build.sh packaging/release/tools.sh "$work"
cd "$work"
unset CARGO_TARGET_DIR INSTALL_TOOLS PGO RUSTFLAGS
PATH=$work/bin:$PATH

# stub PATH: creates a script from standard input.
stub() {
    mkdir -p "$(dirname "$1")"
    { echo '#!/usr/bin/env bash'; cat; } >"$1"
    chmod +x "$1"
}
stub bin/make </dev/null
stub bin/musl-gcc </dev/null
stub bin/rustup <<<'cat installed'
stub packaging/train.sh <<<'echo train >>calls'
stub binary <<<'echo "opt.tcache_max: 8192"'
stub bin/cargo <<'END'
grep -oE 'profile-(generate|use)' <<<"$CARGO_ENCODED_RUSTFLAGS" >>calls || echo "$1" >>calls
until [ "$1" = --target-dir ]; do shift || exit; done
install -D binary "$2/$(uname -m)-unknown-linux-musl/dist/rs-registry"
END

expect_calls() {
    : >calls
    deploy/build.sh >/dev/null
    [ "$(xargs <calls)" = "$1" ] || fail "expected \"$1\", got \"$(xargs <calls)\""
}

expect_error() {
    if deploy/build.sh >log 2>&1 || ! grep -q "$1" log; then
        fail "expected the error \"$1\", got \"$(cat log)\""
    fi
}

echo "$(uname -m)-unknown-linux-musl" >installed
expect_calls build
PGO=0 expect_calls build
PGO=1 expect_error "rustup component add llvm-tools"
echo llvm-tools >>installed
PGO=1 expect_calls "profile-generate train profile-use"
stub binary </dev/null
expect_error "without the allocator settings"
echo "build: passed"
