#!/usr/bin/env bash
# Adds a CycloneDX SBOM of the Rust dependencies for each archive in a release directory, and updates SHA256SUMS.
#
# Usage: [SYFT=PATH] packaging/release/sbom.sh DIRECTORY
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: $0 DIRECTORY" >&2; exit 2; }
release=$(realpath "$1")
version=${release##*-}
syft=${SYFT:-syft}
cd "$(dirname "$0")/../.."
command -v "$syft" >/dev/null || { echo "syft not found: set SYFT=\$(.ci/tool syft)" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

for entry in linux-amd64=x86_64-unknown-linux-musl linux-arm64=aarch64-unknown-linux-musl \
    darwin-amd64=x86_64-apple-darwin darwin-arm64=aarch64-apple-darwin; do
    name=rs-registry-$version-${entry%=*}
    [ -e "$release/$name.tar.gz" ] || continue
    # Cargo.lock also lists the crates of tests, build scripts and other platforms. Keep only those in this binary.
    cargo tree --locked --package rs-registry --target "${entry#*=}" --edges normal,no-proc-macro --prefix none |
        cut -d' ' -f1,2 >"$work/crates"
    awk -F'"' 'NR == FNR { linked[$0]; next } FNR == 1 || ($2 " v" $4) in linked { print $0 "\n" }' \
        "$work/crates" RS= Cargo.lock >"$work/Cargo.lock"
    SYFT_CHECK_FOR_APP_UPDATE=false SYFT_FILE_METADATA_SELECTION=none "$syft" scan --quiet "dir:$work" \
        --source-name "rs-registry-${entry%=*}" --source-version "$version" --output "cyclonedx-json=$release/$name.cdx.json"
    if [ "$(grep -o '"purl": *"pkg:cargo/' "$release/$name.cdx.json" | wc -l)" -ne "$(sort -u "$work/crates" | wc -l)" ]; then
        echo "$name.cdx.json does not list the same crates as cargo tree" >&2
        exit 1
    fi
done
cd "$release"
sha256sum -- rs-registry* >SHA256SUMS
