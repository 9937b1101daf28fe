#!/usr/bin/env bash
# Prints the release notes for a tag: its section of the changelog. Fails unless the tag matches Cargo.toml.
#
# Usage: packaging/release/notes.sh TAG REPOSITORY_URL
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 TAG REPOSITORY_URL" >&2; exit 2; }
tag=$1 url=$2
cd "$(dirname "$0")/../.."
fail() { echo "$*" >&2; exit 1; }

version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
[[ $tag =~ ^v[0-9]+\.[0-9]+\.[0-9]+$ ]] || fail "invalid tag \"$tag\": expected vMAJOR.MINOR.PATCH"
[ "$tag" = "v$version" ] || fail "tag $tag does not match version $version in Cargo.toml"
notes=$(awk -v version="$version" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md | sed '/./,$!d')
[ -n "$notes" ] || fail "CHANGELOG.md has no section \"## $version\""
# Relative links do not resolve on a release page.
sed -E "s|\]\(([^):#][^):]*)\)|]($url/blob/$tag/\1)|g" <<<"$notes"
