#!/usr/bin/env bash
# Runs tests/upgrade against each given release, or against all of them. Releases are built once and then cached.
#
# Usage: tests/upgrade/run.sh [--no-run | --print-binary] [COMMIT...] [MODULE::FILTER...]
#   --no-run        Only build the releases and the tests.
#   --print-binary  Only build the last of the releases, and print its path.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/harness/suite.sh

# Oldest first. Add the commit of each new release.
all_releases=(d99bf53 3156618 40fcfd8 6c06c7b 4d66404 3044791 75e5283 0d72b4e 17ab3c6 aba3a57)
cache="${XDG_CACHE_HOME:-$HOME/.cache}/rs-registry/releases"

run=true
print_binary=false
releases=()
filters=()
for argument in "$@"; do
    case "$argument" in
    --no-run) run=false ;;
    --print-binary) print_binary=true ;;
    -* | "")
        echo "invalid argument \"$argument\"; usage: $0 [--no-run | --print-binary] [COMMIT...] [MODULE::FILTER...]" >&2
        exit 2
        ;;
    *::*) filters+=("$argument") ;;
    *) releases+=("$argument") ;;
    esac
done
[ ${#releases[@]} -gt 0 ] || releases=("${all_releases[@]}")
if $print_binary; then
    releases=("${releases[-1]}")
fi

build_release() (
    commit=$1
    if ! git rev-parse --quiet --verify "$commit^{commit}" >/dev/null; then
        echo "commit $commit not found; in a shallow clone, run: git fetch --unshallow" >&2
        exit 1
    fi
    echo "--- building release $commit" >&2
    # The releases share compiled dependencies with each other, but not with the current tree, whose binary they would
    # overwrite.
    target="$(realpath -m "${CARGO_TARGET_DIR:-target}")/released"
    current="$(dirname "$target")/debug"
    if [ ! -d "$target" ] && [ -d "$current/deps" ]; then
        # Most dependencies have the same version in the current tree.
        mkdir -p "$target/debug"
        cp -a "$current"/{.fingerprint,build,deps} "$target/debug/"
    fi
    source="$(mktemp -d)"
    trap 'rm -rf "$source"' EXIT
    # Without fresh modification times (-m), cargo would reuse the crates of the previously built release.
    git archive "$commit" | tar -x -m -C "$source"
    cd "$source"
    CARGO_TARGET_DIR="$target" CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 cargo build --locked --bin rs-registry
    mkdir -p "$cache/$commit"
    cp "$target/debug/rs-registry" "$cache/$commit/rs-registry.$$"
    mv "$cache/$commit/rs-registry.$$" "$cache/$commit/rs-registry"
)

for release in "${releases[@]}"; do
    # A branch or HEAD would move while its cached binary stays.
    if [[ ! "$release" =~ ^[0-9a-f]{7,40}$ ]]; then
        echo "invalid release \"$release\": pass a commit hash, such as ${all_releases[-1]}" >&2
        exit 2
    fi
    [ -x "$cache/$release/rs-registry" ] || build_release "$release"
done

if $print_binary; then
    echo "$cache/${releases[0]}/rs-registry"
    exit
fi

cargo test -p rs-registry-suites --test upgrade --no-run
$run || exit 0

for release in "${releases[@]}"; do
    echo "upgrade: testing from $release"
    # Older releases lack some routes and commands.
    skipped=()
    [ "$release" = "${all_releases[-1]}" ] || skipped=(--skip requests:: --skip init_files::)
    TEST_TIMERS=production RELEASED_BINARY="$cache/$release/rs-registry" \
        run_tests "" -p rs-registry-suites --test upgrade -- --include-ignored --nocapture --test-threads=1 \
        "${skipped[@]}" "${filters[@]}"
done
