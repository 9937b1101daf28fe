#!/usr/bin/env bash
# Installs Chromium, nginx and the identity providers, and runs tests/system/identity. Screenshots go to target/identity.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. tests/harness/suite.sh

PATH=$PATH:/usr/sbin
missing=()
command -v nginx >/dev/null || missing+=(nginx-light)
command -v mvn >/dev/null || missing+=(maven)
command -v chromium >/dev/null || missing+=(chromium fonts-dejavu-core)
command -v node >/dev/null || missing+=(nodejs)
command -v npm >/dev/null || missing+=(npm)
if [ "${#missing[@]}" -gt 0 ]; then
    as_root=()
    [ "$(id -u)" -eq 0 ] || as_root=(sudo)
    "${as_root[@]}" apt-get update -q
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}"
fi

work_dir=$PWD/target/identity
mkdir -p "$work_dir"
if ! cmp -s tests/system/identity/browser/package-lock.json "$work_dir/node_modules/installed.json"; then
    cp tests/system/identity/browser/package.json tests/system/identity/browser/package-lock.json "$work_dir/"
    (cd "$work_dir" && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error)
    cp "$work_dir/package-lock.json" "$work_dir/node_modules/installed.json"
fi
keycloak_version=26.4.7
export KEYCLOAK_HOME=$work_dir/keycloak-$keycloak_version
if [ ! -d "$KEYCLOAK_HOME" ]; then
    mvn --batch-mode --quiet dependency:copy -DoutputDirectory="$work_dir" \
        -Dartifact="org.keycloak:keycloak-quarkus-dist:$keycloak_version:tar.gz"
    tar -xzf "$work_dir/keycloak-quarkus-dist-$keycloak_version.tar.gz" -C "$work_dir"
fi
PATH=$PATH:$KEYCLOAK_HOME/bin:$work_dir/kubernetes/bin
if ! type kube-apiserver kubectl etcd &>/dev/null; then
    if ! command -v micromamba >/dev/null; then
        echo "put kube-apiserver, kubectl and etcd on the PATH, or install micromamba to fetch them" >&2
        exit 1
    fi
    micromamba create -qy -p "$work_dir/kubernetes" --override-channels -c conda-forge \
        kubernetes-server=1.34 kubernetes-client=1.34 etcd
fi
# Node.js resolves modules relative to the script.
cp tests/system/identity/browser/*.js "$work_dir/"

run_suite identity "$@"
