#!/usr/bin/env bash
# Runs tests/upgrade against the previous release, which is built once and then cached.
#
# Usage: tests/upgrade/run.sh [--no-run | --print-binary | --record | MODULE::FILTER...]
#   --no-run        Only build the release and the tests.
#   --print-binary  Only build the release, and print its path.
#   --record        Record the release's data as $RELEASE.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/harness/suite.sh

release=$(<tests/upgrade/previous-release)
binary="${XDG_CACHE_HOME:-$HOME/.cache}/rs-registry/releases/$release/rs-registry"

for argument in "$@"; do
    case "$argument" in
    --no-run | --print-binary | --record | [a-z]*::*) ;;
    *)
        echo "invalid argument \"$argument\"; usage: $0 [--no-run | --print-binary | --record | MODULE::FILTER...]" >&2
        exit 2
        ;;
    esac
done

build_release() (
    if ! git rev-parse --quiet --verify "$release^{commit}" >/dev/null; then
        echo "commit $release not found; in a shallow clone, run: git fetch --unshallow" >&2
        exit 1
    fi
    echo "--- building release $release" >&2
    # In the current tree's directory, it would overwrite that tree's binary.
    target="$(realpath -m "${CARGO_TARGET_DIR:-target}")/released"
    source="$(mktemp -d)"
    trap 'rm -rf "$source"' EXIT
    # Without fresh modification times (-m), cargo would reuse the crates of a previously built release.
    git archive "$release" | tar -x -m -C "$source"
    # The toolchain that the release pinned may not be installed.
    cp rust-toolchain.toml "$source/"
    cd "$source"
    CARGO_TARGET_DIR="$target" CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 cargo build --locked --bin rs-registry
    mkdir -p "$(dirname "$binary")"
    cp "$target/debug/rs-registry" "$binary.$$"
    mv "$binary.$$" "$binary"
)

[ -x "$binary" ] || build_release

if [ "${1:-}" = --print-binary ]; then
    echo "$binary"
    exit
fi

build_server
cargo test "${optimized_build[@]}" --test upgrade --no-run
[ "${1:-}" != --no-run ] || exit 0

if [ "${1:-}" = --record ]; then
    set -- recording::
else
    set -- --skip recording:: "$@"
fi
TEST_TIMERS=production RELEASED_BINARY="$binary" \
    run_tests "" "${optimized_build[@]}" --test upgrade -- --include-ignored --nocapture --test-threads=1 "$@"
