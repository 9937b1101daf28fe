#!/usr/bin/env bash
# Runs `rs-registry init`, with the operator's files directly in DIR, and lets the image's user read the node directories.
# Run it again with the same DIR to renew the certificates or add nodes.
# Usage: certificates.sh [STEP] DIR NODE...; NODE is the host name that clients and peers use, or a list of names: NAME,NAME.
# STEP is one step of a CA rotation, in this order: --add-ca, --switch-ca, --remove-old-ca. A password change has
# --add-passwords and --remove-old-passwords. See docs/operate/security.md.
# Requires either rs-registry (in the PATH or in RS_REGISTRY) or docker.
set -euo pipefail
step=
case ${1:-} in --add-ca | --switch-ca | --remove-old-ca | --add-passwords | --remove-old-passwords | --renew) step=$1 && shift ;; esac
if [ $# -lt 2 ] || [[ $1 == -* ]]; then
    echo "usage: certificates.sh [--add-ca | --switch-ca | --remove-old-ca | --add-passwords | --remove-old-passwords] DIR NODE..." >&2
    exit 2
fi
dir=$1
shift
source=$(dirname "${BASH_SOURCE[0]}")
umask 077

# run_init ARGUMENT...: without an installed binary, runs the image's, which Compose needs too.
run_init() {
    local program=${RS_REGISTRY:-rs-registry}
    if [ -n "${RS_REGISTRY:-}" ] || command -v "$program" >/dev/null; then
        "$program" init --out "$dir" "$@"
        return
    fi
    if ! command -v docker >/dev/null; then
        echo "neither rs-registry nor docker is in the PATH: install one, or set RS_REGISTRY to the path of the binary" >&2
        return 1
    fi
    docker image inspect rs-registry >/dev/null 2>&1 ||
        docker build -f "$source/Dockerfile" -t rs-registry "$source/.." >&2 </dev/null
    local path user
    mkdir -p "$dir"
    path=$(cd "$dir" && pwd)
    user=$(id -u):$(id -g)
    # In a rootless engine, root stands for the calling user.
    [[ $(docker info --format '{{.SecurityOptions}}') != *rootless* ]] || user=0:0
    docker run --rm --network none --user "$user" --volume "$path:$path:z" rs-registry init --out "$path" "$@"
}

# share_with_image_user DIR: makes DIR readable by the image's user and no other. Only root can chown, so other users get an
# ACL. Every path also revokes access that an earlier run granted to all users.
share_with_image_user() {
    if chown -R 65532:65532 "$1" 2>/dev/null; then
        chmod -R go= "$1"
    elif ! setfacl -R --set u::rwX,u:65532:rX,g::-,o::- "$1" 2>/dev/null; then
        chmod -R go= "$1"
        return 1
    fi
}

run_init --script-layout ${step:+"$step"} -- "$@"
unshared=false
for config in "$dir"/*/node.toml; do
    share_with_image_user "$(dirname "$config")" || unshared=true
done
if $unshared; then
    echo "warning: Docker Compose on Linux cannot use these files, because uid 65532 could not be given read access." \
        "Install setfacl (package acl) and run this again on a file system with ACLs, or run it as root." \
        "systemd and Kubernetes installations are not affected." >&2
fi
