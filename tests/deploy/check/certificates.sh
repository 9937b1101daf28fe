#!/usr/bin/env bash
# Checks that deploy/certificates.sh exposes no secret to other users and issues valid certificates, also on a renewal.
# Usage: certificates.sh RS_REGISTRY
set -euo pipefail
RS_REGISTRY=$(realpath "$1")
export RS_REGISTRY
script=$(dirname "$0")/../../../deploy/certificates.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
    echo "certificates.sh ($scenario): $1" >&2
    exit 1
}

# Each scenario lists the commands that fail in it: chown does for a non-root user, and setfacl does without ACL support.
for scenario in "" "chown" "chown setfacl"; do
    dir=$(mktemp -d -p "$work")
    stubs=$(mktemp -d -p "$work")
    for name in $scenario; do
        ln -s "$(type -P false)" "$stubs/$name"
    done
    for run in first renewal; do
        PATH=$stubs:$PATH "$script" "$dir" node1 >/dev/null 2>"$work/stderr" || fail "$(cat "$work/stderr")"
        exposed=$(find "$dir" -perm /o=rwx)
        [ -z "$exposed" ] || fail "accessible to all users after the $run run: $exposed"
        openssl verify -x509_strict -CAfile "$dir/ca.pem" "$dir/node1/node.pem" >/dev/null || fail "strict verification failed"
        key=$dir/node1/node.key
        if [ "$(stat -c %u "$key")" != 65532 ] && ! grep -q '^warning: .*65532' "$work/stderr"; then
            acl=$(getfacl -cnp "$key" | xargs)
            [ "$acl" = "user::rw- user:65532:r-- group::--- mask::r-- other::---" ] || fail "unexpected ACL: $acl"
        fi
        # Earlier versions left these modes, which a renewal must repair.
        chmod -R a+rX "$dir/node1"
    done
done
