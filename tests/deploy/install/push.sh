#!/usr/bin/env bash
# Tests packaging/release/push.sh against a temporary registry. The release must have been built with the same
# RELEASE_IMAGE, whose host is the registry's address. Needs skopeo, jq, curl and Helm.
#
# Usage: RELEASE_IMAGE=127.0.0.1:PORT/NAME [HELM=PATH] tests/deploy/install/push.sh DIRECTORY
set -euo pipefail
release=$(realpath "$1")
version=${release##*-}
cd "$(dirname "$0")/../../.."
fail() { echo "push: $*" >&2; exit 1; }
[[ ${RELEASE_IMAGE:-} == 127.0.0.1:*/* ]] || fail "set RELEASE_IMAGE to 127.0.0.1:PORT/NAME"
address=${RELEASE_IMAGE%%/*}
repository=${RELEASE_IMAGE,,}
helm=${HELM:-helm}

work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$work"' EXIT
# Installing the package would start a registry on all interfaces.
(cd "$work" && apt-get download -qq docker-registry && dpkg-deb -x docker-registry_*.deb .)
printf 'version: 0.1\nstorage: {filesystem: {rootdirectory: %s}}\nhttp: {addr: "%s"}\n' "$work/data" "$address" >"$work/config.yml"
"$work/usr/bin/docker-registry" serve "$work/config.yml" >"$work/log" 2>&1 &
server=$!
timeout 30 sh -c "until grep -q 'listening on' '$work/log'; do sleep 0.1; done" || fail "the registry did not start: $(<"$work/log")"

# expect_rejected MESSAGE DIRECTORY REPOSITORY
expect_rejected() {
    ! packaging/release/push.sh "$2" "$3" >"$work/output" 2>&1 || fail "expected the error \"$1\""
    grep -qF "$1" "$work/output" || fail "expected \"$1\" in: $(<"$work/output")"
}
output() { sed -n "s/^$1=//p" "$work/outputs"; }

expect_rejected "the chart does not pull from" "$release" "$address/other"
packaging/release/push.sh "$release" "$RELEASE_IMAGE" >/dev/null
# A retry succeeds.
packaging/release/push.sh "$release" "$RELEASE_IMAGE" >"$work/outputs"

for artifact in image chart; do
    digest=$(skopeo inspect --raw --tls-verify=false "docker://$(output "$artifact"):$version" | sha256sum)
    [ "sha256:${digest%% *}" = "$(output "$artifact-digest")" ] || fail "the $artifact's digest differs from the printed one"
done
for image in "$release/rs-registry-$version"-image-*.tar; do
    architecture=$(basename "${image##*-}" .tar)
    skopeo --override-arch "$architecture" copy --quiet --src-tls-verify=false "docker://$repository:$version" "dir:$work/pulled"
    [ "$(jq -r .config.digest "$work/pulled/manifest.json")" = "$(tar -xOf "$image" manifest.json | jq -r '"sha256:" + .[0].Config[-64:]')" ] ||
        fail "pulling for $architecture returns another image"
done
"$helm" template test "oci://$(output chart)" --version "$version" --plain-http --set insecure=true >"$work/rendered"
grep -qE "image: \"?$repository:$version\"?\$" "$work/rendered" || fail "the published chart does not use the published image"

cp -R "$release" "$work/release-$version"
(cd "$work/release-$version" && cp "$image" "rs-registry-$version-image-extra.tar")
expect_rejected "already exists with different content" "$work/release-$version" "$repository"
echo corrupt >>"$work/release-$version/rs-registry-chart-$version.tgz"
expect_rejected "did NOT match" "$work/release-$version" "$repository"
echo "push: passed"
