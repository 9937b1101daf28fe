#!/usr/bin/env bash
# Writes the files of a release to target/release-VERSION, and tests them.
#
# Usage: deploy/release.sh [amd64=BINARY] [arm64=BINARY] [darwin-amd64=BINARY] [darwin-arm64=BINARY]
#   Builds both Linux binaries unless one is given. One of them must run on this machine.
#   INSTALL_TOOLS=1  Install missing tools, instead of printing the commands that do.
#   RELEASE_IMAGE    The chart's default image repository, such as ghcr.io/OWNER/rs-registry.
#   DEB_MAINTAINER   See deb.sh.
set -euo pipefail
cd "$(dirname "$0")/.."
. packaging/release/tools.sh

linux=() macos=()
for named in "$@"; do
    case $named in
        amd64=* | arm64=*) linux+=("$named") ;;
        darwin-amd64=* | darwin-arm64=*) macos+=("$named") ;;
        *) echo "invalid argument \"$named\": expected [darwin-]amd64=BINARY or [darwin-]arm64=BINARY" >&2; exit 2 ;;
    esac
    [ -f "${named#*=}" ] || { echo "${named#*=} not found" >&2; exit 2; }
done

version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
if [ "$(grep -cE "^(version: $version|appVersion: \"$version\")\$" deploy/helm/rs-registry/Chart.yaml)" -ne 2 ]; then
    echo "deploy/helm/rs-registry/Chart.yaml does not match Cargo.toml: set version and appVersion to $version" >&2
    exit 1
fi
# One version is one program: somebody who has it must not get another one by the same name.
released=$(git rev-parse -q --verify "v$version^{commit}" || true)
if [ -n "$released" ] && [ "$released" != "$(git rev-parse HEAD)" ]; then
    echo "$version is already released as v$version: bump the version in Cargo.toml and deploy/helm/rs-registry/Chart.yaml" >&2
    exit 1
fi

if [ "${#linux[@]}" -gt 0 ]; then
    need_test_tools "${linux[@]%%=*}"
else
    need_build_tools amd64 arm64
    need_test_tools amd64 arm64
fi
require_tools
# First, so that a missing license text is reported before the long build.
LICENSES_DIR='' packaging/release/licenses.sh target/licenses
export LICENSES_DIR=$PWD/target/licenses
if [ "${#linux[@]}" -eq 0 ]; then
    deploy/build.sh amd64 arm64
    built=${CARGO_TARGET_DIR:-target}
    linux=("amd64=$built/x86_64-unknown-linux-musl/dist/rs-registry" "arm64=$built/aarch64-unknown-linux-musl/dist/rs-registry")
fi

same=
for named in "${linux[@]}"; do
    [ "${named%%=*}" != "$own" ] || same=${named#*=}
done
if [ -z "$same" ]; then
    echo "also pass $own=BINARY: generating the man pages requires a binary that runs on this machine" >&2
    exit 2
fi
says=$("$same" -V)
if [ "$says" != "rs-registry $version" ]; then
    echo "$same is $says, but Cargo.toml has version $version: rebuild it" >&2
    exit 1
fi

# The same commit makes the same files.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
umask 022
# pack DIRECTORY NAME: writes DIRECTORY/NAME to standard output.
pack() {
    tar --create --directory "$1" --sort name --mtime "@$SOURCE_DATE_EPOCH" --numeric-owner --owner 0 --group 0 "$2" | gzip -n
}

release=target/release-$version
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rm -rf "$release"
mkdir -p "$release"
for named in "${linux[@]}"; do
    architecture=${named%%=*}
    program=${named#*=}
    name=rs-registry-$version-linux-$architecture
    packaging/release/files.sh "$program" "$work/$name" "$same"
    pack "$work" "$name" >"$release/$name.tar.gz"
    deploy/deb.sh "$program" "$architecture" "$same" >/dev/null
    cp "target/deb/rs-registry_${version}_$architecture.deb" "$release/"
    packaging/release/layer.sh "$program" "$work/layer.tar"
    python3 packaging/release/image.py --layer "$work/layer.tar" --dockerfile deploy/Dockerfile --architecture "$architecture" \
        --name "rs-registry:$version" --name rs-registry:latest --created "$SOURCE_DATE_EPOCH" "$release/rs-registry-$version-image-$architecture.tar"
done
for named in "${macos[@]}"; do
    name=rs-registry-$version-${named%%=*}
    packaging/release/files.sh "${named#*=}" "$work/$name" "$same"
    # The systemd files.
    rm -r "${work:?}/$name/lib"
    pack "$work" "$name" >"$release/$name.tar.gz"
done

cp -R deploy/helm/rs-registry "$work/"
if [ -n "${RELEASE_IMAGE:-}" ]; then
    # Repository names are lowercase, unlike GitHub's.
    sed -i "/^image:/,/^[^ #]/s|^  repository: .*|  repository: ${RELEASE_IMAGE,,}|" "$work/rs-registry/values.yaml"
fi
pack "$work" rs-registry >"$release/rs-registry-chart-$version.tgz"
(cd "$release" && sha256sum -- * >SHA256SUMS)

tests/deploy/install/release.sh "$release"
(cd "$release" && du -h -- *)
