#!/usr/bin/env bash
# release.sh DIRECTORY: tries the files that deploy/release.sh made: checksums, programs, licenses, packages, images and the chart.
# Binaries for another architecture run under QEMU. Set INSTALL_TOOLS=1 to install missing tools.
set -euo pipefail
release=$(realpath "$1")
cd "$(dirname "$0")/../../.."
. packaging/release/tools.sh

version=${release##*-}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { echo "release: $*" >&2; exit 1; }
# same_licenses EXPECTED_DIRECTORY ACTUAL_DIRECTORY
same_licenses() {
    local file
    for file in LICENSE THIRD-PARTY-LICENSES COPYRIGHT-rust-std.html; do
        cmp "$1/$file" "$2/$file" || fail "$2/$file is missing, or differs from the archive's"
    done
}

(cd "$release" && sha256sum --check --quiet SHA256SUMS)
[ "$(wc -l <"$release/SHA256SUMS")" -eq "$(find "$release" -type f ! -name SHA256SUMS | wc -l)" ] ||
    fail "SHA256SUMS does not list every file"

architectures=("$release/rs-registry-$version"-linux-*.tar.gz)
architectures=("${architectures[@]##*-}")
architectures=("${architectures[@]%.tar.gz}")
need_test_tools "${architectures[@]}"
require_tools

for architecture in "${architectures[@]}"; do
    archive=$release/rs-registry-$version-linux-$architecture.tar.gz
    emulator=()
    [ "$architecture" = "$own" ] || emulator=("qemu-$(machine "$architecture")-static")

    mkdir "$work/$architecture"
    tar -xzf "$archive" -C "$work/$architecture" --strip-components 1
    program=$work/$architecture/bin/rs-registry
    says=$("${emulator[@]}" "$program" --version)
    formats=$(sed -n 's/^rs-registry .* (reads formats \(.*\))$/\1/p' <<<"$says")
    grep -qF "| $version | $formats |" docs/reference/storage.md || fail "docs/reference/storage.md has no row for the $architecture binary: $says"
    [ -s "$work/$architecture/share/man/man1/rs-registry-serve.1.gz" ] || fail "$archive has no man pages"
    licenses=$work/$architecture/share/doc/rs-registry
    python3 tests/deploy/install/licenses.py "$(machine "$architecture")-unknown-linux-musl" "$licenses"

    package=$release/rs-registry_${version}_$architecture.deb
    [ "$(dpkg-deb -f "$package" Version Architecture | paste -sd ' ')" = "Version: $version Architecture: $architecture" ] ||
        fail "$package has the wrong version or architecture"
    [[ $(dpkg-deb -f "$package" Depends) == *ca-certificates* ]] || fail "$package does not depend on ca-certificates"
    lintian --fail-on error --tag-display-limit 0 "$package" || fail "lintian reports errors in $package"
    dpkg-deb -x "$package" "$work/deb"
    cmp "$program" "$work/deb/usr/bin/rs-registry"
    same_licenses "$licenses" "$work/deb/usr/share/doc/rs-registry"
    rm -rf "$work/deb"

    image=$release/rs-registry-$version-image-$architecture.tar
    layer=$(tar -xOf "$image" manifest.json | python3 -c 'import json, sys; print(*json.load(sys.stdin)[0]["Layers"])')
    mkdir "$work/image"
    tar -xOf "$image" "$layer" | tar -xzC "$work/image"
    same_licenses "$licenses" "$work/image/usr/share/doc/rs-registry"
    grep -qs "Mozilla Public License" "$work/image/usr/share/doc/ca-certificates/copyright" ||
        fail "$image has no license for its CA certificates"
    rm -rf "$work/image"

    python3 tests/deploy/install/image.py "$release/rs-registry-$version-image-$architecture.tar" --newest-format "${formats##* }" \
        "${emulator[@]/#/--emulator=}"
    # An emulator cannot start a second process of the binary, as `dev` does.
    if [ ${#emulator[@]} -eq 0 ]; then
        python3 tests/deploy/install/image.py "$release/rs-registry-$version-image-$architecture.tar" --dev
    fi
done

tests/deploy/install/build.sh

# tests/deploy/install/smoke.sh runs these binaries on macOS. Here, check the magic number and CPU type of the Mach-O header.
for entry in amd64=cffaedfe07000001 arm64=cffaedfe0c000001; do
    name=rs-registry-$version-darwin-${entry%=*}
    [ -e "$release/$name.tar.gz" ] || continue
    tar -xzf "$release/$name.tar.gz" -C "$work"
    [ "$(od -An -N8 -tx1 "$work/$name/bin/rs-registry" | tr -d ' ')" = "${entry#*=}" ] ||
        fail "$name.tar.gz does not contain a macOS binary for ${entry%=*}"
    python3 tests/deploy/install/licenses.py "$(machine "${entry%=*}")-apple-darwin" "$work/$name/share/doc/rs-registry"
done

chart=$(tar -xzOf "$release/rs-registry-chart-$version.tgz" rs-registry/Chart.yaml)
grep -qx "appVersion: \"$version\"" <<<"$chart" ||
    fail "the chart has the wrong appVersion"
echo "release: $version passed: $(find "$release" -type f ! -name SHA256SUMS | wc -l) files"
