#!/usr/bin/env bash
# Checks, without Docker, that the files which .dockerignore admits are enough to load the workspace and to generate
# the image's licenses. As these are generated in another directory, it also checks that they are reproducible.
#
# Usage: tests/install/docker_context.sh EXPECTED_LICENSES_DIRECTORY
set -euo pipefail
expected=$(realpath "$1")
cd "$(dirname "$0")/../.."
fail() { echo "docker context: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

[ "$(grep -v '^[#!]' .dockerignore)" = '*' ] || fail "expected .dockerignore to exclude *, and then only list exceptions"
while read -r pattern; do
    compgen -G "$pattern" | xargs -d '\n' cp -R --parents -t "$work" || fail "failed to copy $pattern"
done < <(sed -n 's/^!//p' .dockerignore)

RUSTUP_TOOLCHAIN=$(sed -n 's/^ENV RUSTUP_TOOLCHAIN=//p' deploy/Dockerfile)
export RUSTUP_TOOLCHAIN
cd "$work"
cargo metadata --locked --no-deps --format-version 1 >/dev/null || fail "add the missing file to .dockerignore"
LICENSES_DIR='' deploy/release/layer.sh /dev/null layer.tar
for file in LICENSE THIRD-PARTY-LICENSES COPYRIGHT-rust-std.html; do
    tar -xOf layer.tar "usr/share/doc/rs-registry/$file" | cmp - "$expected/$file" || fail "$file differs from the release's"
done
echo "docker context: passed"
