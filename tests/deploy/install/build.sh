#!/usr/bin/env bash
# Checks, with a stub compiler, that deploy/build.sh reports the size of each binary, and checks the allocator.
set -euo pipefail
cd "$(dirname "$0")/../../.."
fail() { echo "build: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp --parents deploy/build.sh packaging/release/tools.sh "$work"
cd "$work"
unset CARGO_TARGET_DIR INSTALL_TOOLS RUSTFLAGS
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
stub binary <<<'echo "opt.tcache_max: 8192"'
stub bin/cargo <<'END'
until [ "$1" = --target ]; do shift || exit; done
install -D binary "$4/$2/dist/rs-registry"
END

expect_error() {
    if deploy/build.sh >log 2>&1 || ! grep -q "$1" log; then
        fail "expected the error \"$1\", got \"$(cat log)\""
    fi
}

: >installed
expect_error "rustup target add"
printf '%s-unknown-linux-musl\n' x86_64 aarch64 >installed
sizes=$(deploy/build.sh amd64 arm64 | grep -c "/dist/rs-registry: $(stat -c %s binary) bytes$") || true
[ "$sizes" = 2 ] || fail "expected the sizes of two binaries, got $sizes"
stub binary </dev/null
expect_error "without the allocator settings"
echo "build: passed"
