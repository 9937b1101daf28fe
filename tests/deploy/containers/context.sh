#!/usr/bin/env bash
# Checks the build context: it must hold everything that the image is made from, and no key or password.
#
# Usage: tests/deploy/containers/context.sh export|compile
#   export   Write the context, as the engine receives it, to $CONTAINERS_DIR/context.
#   compile  Run the steps of the Dockerfile's first stage in that copy, with a debug build, to $CONTAINERS_DIR/layer.tar.
set -euo pipefail
cd "$(dirname "$0")/../../.."
root=$PWD

fail() {
    echo "context: $*" >&2
    exit 1
}

# export_context SOURCE DESTINATION
export_context() {
    printf 'FROM scratch\nCOPY . /\n' | docker build --quiet --file - --output "$2" "$1" >/dev/null
}

# The scenarios check the files that certificates.sh really writes. These are the same files in other places.
check_secrets_are_excluded() {
    local tree=$CONTAINERS_DIR/secrets leaked
    mkdir -p "$tree"/{deploy/production/node1,src/operator,node1}
    cp .dockerignore "$tree/"
    touch "$tree"/{deploy/production/node1,src/operator,node1,.}/{ca.key,node.pem,admin.password,auth.toml} "$tree/src/lib.rs"
    export_context "$tree" "$tree-context"
    leaked=$(cd "$tree-context" && find . -type f)
    [ "$leaked" = ./src/lib.rs ] || fail "expected .dockerignore to admit only ./src/lib.rs, but it admits: $leaked"
}

# Cargo reuses the checkout's build only if the context has every file that the compiler read, with the same
# modification time. Otherwise it compiles again, and fails on a missing file.
compile() {
    local target=${CARGO_TARGET_DIR:-target}
    target=$(realpath -m "$target")
    cargo build --locked
    packaging/release/licenses.sh "$CONTAINERS_DIR/licenses"

    cd "$CONTAINERS_DIR/context"
    RUSTUP_TOOLCHAIN=$(sed -n 's/^ENV RUSTUP_TOOLCHAIN=//p' "$root/deploy/Dockerfile")
    export RUSTUP_TOOLCHAIN
    cargo build --locked --target-dir "$target" ||
        fail "the server does not compile from the build context; admit the missing file's directory in .dockerignore"
    strip -o "$CONTAINERS_DIR/rs-registry" "$target/debug/rs-registry"
    LICENSES_DIR='' packaging/release/layer.sh "$CONTAINERS_DIR/rs-registry" "$CONTAINERS_DIR/layer.tar"

    local file
    for file in "$CONTAINERS_DIR"/licenses/*; do
        tar -xOf "$CONTAINERS_DIR/layer.tar" "usr/share/doc/rs-registry/${file##*/}" | cmp - "$file" ||
            fail "the image's ${file##*/} differs from the checkout's"
    done
}

case ${1:-} in
    export)
        check_secrets_are_excluded
        export_context . "$CONTAINERS_DIR/context"
        ;;
    compile) compile ;;
    *) fail "usage: $0 export|compile" ;;
esac
