#!/usr/bin/env bash
# Creates a directory for each node with the contents of its /etc/rs-registry: certificate, key, CA certificate, auth file and
# configuration. Clients need ca.pem and a password. Run it again with the same DIR to renew the certificates or add nodes.
# Usage: certificates.sh [STEP] DIR NODE...; NODE is the host name that clients and peers use, or a list of names: NAME,NAME.
# STEP is one step of a CA rotation, in this order: --add-ca, --switch-ca, --remove-old-ca. See docs/security.md.
# Requires openssl, and either rs-registry (in the PATH or in RS_REGISTRY) or docker.
set -euo pipefail
step=
case ${1:-} in --add-ca | --switch-ca | --remove-old-ca) step=$1 && shift ;; esac
if [ $# -lt 2 ] || [[ $1 == -* ]]; then
    echo "usage: certificates.sh [--add-ca | --switch-ca | --remove-old-ca] DIR NODE..." >&2
    exit 2
fi
dir=$1
shift
source=$(dirname "${BASH_SOURCE[0]}")
umask 077

# hashed: hashes the password on standard input. Without an installed program it runs the image's, which Compose needs too.
hashed() {
    local program=${RS_REGISTRY:-rs-registry}
    if [ -n "${RS_REGISTRY:-}" ] || command -v "$program" >/dev/null; then
        "$program" hash
        return
    fi
    if ! command -v docker >/dev/null; then
        echo "neither rs-registry nor docker is in the PATH: install one, or set RS_REGISTRY to the path of the binary" >&2
        return 1
    fi
    docker image inspect rs-registry >/dev/null 2>&1 ||
        docker build -f "$source/Dockerfile" -t rs-registry "$source/.." >&2 </dev/null
    docker run --rm -i --network none rs-registry hash
}

# user NAME ROLE: makes a user with a random password, and prints its entry in auth.toml.
user() {
    local password hash
    password=$(openssl rand -hex 24)
    hash=$(hashed <<<"$password")
    echo "$password" >"$dir/$1.password"
    printf '[[user]]\nname = "%s"\npassword_hash = "%s"\nrole = "%s"\n' "$1" "$hash" "$2"
}

# alternatives NAME,NAME: what a certificate for these names has as its subjectAltName.
alternatives() {
    local name
    for name in ${1//,/ } localhost 127.0.0.1; do
        case $name in
            *[!0-9.]*) printf 'DNS:%s,' "$name" ;;
            *) printf 'IP:%s,' "$name" ;;
        esac
    done | sed 's/,$//'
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

# create_ca NAME SUBJECT: writes NAME.key and NAME.pem.
create_ca() {
    # Strict clients, such as Python 3.13, reject a CA without keyUsage.
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 3650 -subj "/CN=$2" \
        -addext keyUsage=critical,keyCertSign,cRLSign -keyout "$dir/$1.key" -out "$dir/$1.pem" 2>/dev/null
}

# rotate_ca STEP: ca.pem lists every trusted CA, and starts with the one that signs, whose key is ca.key.
rotate_ca() {
    local state=single
    [ -e "$dir/ca.pem" ] || state=missing
    [ ! -e "$dir/ca-new.pem" ] || state=switched
    [ ! -e "$dir/ca-new.key" ] || state=added
    case $state$1 in
        single--add-ca)
            cp "$dir/ca.pem" "$dir/ca-old.pem"
            # Some clients find an issuer by its name alone, so the names must differ.
            create_ca ca-new "rs-registry CA $(date -u +%Y%m%dT%H%M%SZ)"
            cat "$dir/ca-old.pem" "$dir/ca-new.pem" >"$dir/ca.pem"
            ;;
        added--switch-ca)
            cat "$dir/ca-new.pem" "$dir/ca-old.pem" >"$dir/ca.pem"
            mv "$dir/ca-new.key" "$dir/ca.key"
            ;;
        switched--remove-old-ca)
            cat "$dir/ca-new.pem" >"$dir/ca.pem"
            rm "$dir/ca-new.pem" "$dir/ca-old.pem"
            ;;
        added--add-ca | switched--switch-ca) ;;
        missing*)
            echo "cannot rotate the CA: $dir/ca.pem does not exist; pass the directory of your installation" >&2
            exit 1
            ;;
        *)
            echo "$1 is out of order: run --add-ca, --switch-ca and --remove-old-ca, and deploy the files after each" >&2
            exit 1
            ;;
    esac
}

set -f # A name may begin with "*.".
[ -z "$step" ] || rotate_ca "$step"
mkdir -p "$dir"
if [ ! -e "$dir/auth.toml" ]; then
    {
        user admin admin
        user apps write
    } >"$dir/auth.toml.new"
    mv "$dir/auth.toml.new" "$dir/auth.toml"
fi
[ -e "$dir/ca.pem" ] || create_ca ca "rs-registry CA"
members=
id=0
for node in "$@"; do
    id=$((id + 1))
    members+="$id = \"${node%%,*}:9761\"\n"
done
id=0
unshared=false
for node in "$@"; do
    id=$((id + 1))
    name=${node%%,*}
    own=$dir/$name
    mkdir -p "$own"
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj "/CN=rs-registry" \
        -keyout "$own/node.key" -out "$own/node.csr" 2>/dev/null
    openssl x509 -req -in "$own/node.csr" -CA "$dir/ca.pem" -CAkey "$dir/ca.key" -CAcreateserial -days 365 -out "$own/node.pem" \
        -extfile <(printf 'subjectAltName=%s\nextendedKeyUsage=serverAuth,clientAuth\n' "$(alternatives "$node")") 2>/dev/null
    rm "$own/node.csr"
    cp "$dir/ca.pem" "$dir/auth.toml" "$own/"
    # Somebody may have changed it.
    if [ ! -e "$own/node.toml" ]; then
        sed -e "s/^node_id = .*/node_id = $id/" -e "s/^peer_addr = .*/peer_addr = \"$name:9761\"/" \
            -e "/^\[initial_cluster\]/q" "$source/systemd/node.toml" >"$own/node.toml"
        printf %b "$members" >>"$own/node.toml"
    fi
    share_with_image_user "$own" || unshared=true
done
echo "$dir contains a directory for each node, the CA certificate (ca.pem), and the passwords of the users admin and apps"
if $unshared; then
    echo "warning: Docker Compose on Linux cannot use these files, because uid 65532 could not be given read access." \
        "Install setfacl (package acl) and run this again on a file system with ACLs, or run it as root." \
        "systemd and Kubernetes installations are not affected." >&2
fi
