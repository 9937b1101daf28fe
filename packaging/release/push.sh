#!/usr/bin/env bash
# Pushes the images of a release directory as the multi-arch image REPOSITORY:VERSION, and its chart as
# REPOSITORY/charts/rs-registry:VERSION. Prints their names and digests as KEY=VALUE lines, for $GITHUB_OUTPUT.
# Needs skopeo, jq and Helm, and uses the credentials of `docker login`. Only a registry on 127.0.0.1 may lack TLS.
#
# Usage: [HELM=PATH] packaging/release/push.sh DIRECTORY REPOSITORY
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 DIRECTORY REPOSITORY" >&2; exit 2; }
release=$(realpath "$1")
version=${release##*-}
# Repository names are lowercase, unlike GitHub's.
repository=${2,,}
helm=${HELM:-helm}
chart=$release/rs-registry-chart-$version.tgz
fail() { echo "$*" >&2; exit 1; }

for tool in skopeo jq "$helm"; do
    command -v "$tool" >/dev/null || fail "$tool not found"
done
(cd "$release" && sha256sum --check --quiet SHA256SUMS)
values=$("$helm" show values "$chart")
grep -qxF "  repository: $repository" <<<"$values" ||
    fail "the chart does not pull from $repository: run deploy/release.sh with RELEASE_IMAGE=$repository"
verify_tls=true helm_options=()
[[ $repository != 127.0.0.1:* ]] || verify_tls=false helm_options=(--plain-http)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Merge the archives into one OCI layout whose only entry is an index of their manifests.
for image in "$release/rs-registry-$version"-image-*.tar; do
    tar -xf "$image" -C "$work"
    jq '.manifests[0] | del(.annotations)' "$work/index.json" >>"$work/manifests"
done
index_type=application/vnd.oci.image.index.v1+json
jq -cs --arg type "$index_type" '{schemaVersion: 2, mediaType: $type, manifests: .}' "$work/manifests" >"$work/multi-arch"
digest=sha256:$(sha256sum <"$work/multi-arch" | cut -d' ' -f1)
cp "$work/multi-arch" "$work/blobs/${digest/://}"
jq -n --arg type "$index_type" --arg digest "$digest" --argjson size "$(wc -c <"$work/multi-arch")" \
    '{schemaVersion: 2, manifests: [{mediaType: $type, digest: $digest, size: $size}]}' >"$work/index.json"

# A retry may push the same image again, but a published version never changes.
if skopeo inspect --raw "--tls-verify=$verify_tls" "docker://$repository:$version" >"$work/published" 2>/dev/null; then
    cmp -s "$work/published" "$work/multi-arch" || fail "$repository:$version already exists with different content"
fi
skopeo copy --all --preserve-digests --retry-times 3 "--dest-tls-verify=$verify_tls" "oci:$work" "docker://$repository:$version" >&2
"$helm" push "${helm_options[@]}" "$chart" "oci://$repository/charts" 2>&1 | tee "$work/helm.log" >&2
chart_digest=$(sed -n 's/^Digest: //p' "$work/helm.log")
[ -n "$chart_digest" ] || fail "helm push printed no digest"

printf '%s\n' "image=$repository" "image-digest=$digest" "chart=$repository/charts/rs-registry" "chart-digest=$chart_digest"
