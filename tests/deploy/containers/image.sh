#!/usr/bin/env bash
# Builds the image rs-registry-tested, and saves it as $CONTAINERS_DIR/image.tar. Pulls no image.
#
# Usage: tests/deploy/containers/image.sh prebuilt|whole
#   prebuilt  Run the Dockerfile's last stage on the layer from context.sh.
#   whole     Run the unchanged Dockerfile. A private engine gets a locally made stand-in for the base image.
set -euo pipefail
cd "$(dirname "$0")/../../.."

build_from_layer() {
    local dir=$CONTAINERS_DIR/prebuilt library target
    mkdir -p "$dir/libraries"
    mv "$CONTAINERS_DIR/layer.tar" "$dir/"
    # Unlike the static binary, a Cargo build needs the C library.
    for library in $(ldd "$CONTAINERS_DIR/rs-registry" | grep -o '/[^ ]*'); do
        # The image has no ld.so.cache, so a library outside the default directories would not be found.
        [[ $library == /lib* ]] && target=$library || target=/usr/lib/${library##*/}
        install -D "$library" "$dir/libraries$target"
    done
    cat >"$dir/Dockerfile" <<'END'
FROM scratch AS build
ADD layer.tar /image/
COPY libraries /image/
END
    sed -n '/^FROM scratch$/,$p' deploy/Dockerfile >>"$dir/Dockerfile"
    docker build --quiet --tag rs-registry-tested "$dir"
}

# Has what the official slim image has, so that the Dockerfile must install the rest itself: a minimal Debian, a C
# compiler, and rustup's minimal profile.
create_base_image() {
    local dir=$CONTAINERS_DIR/base name version suite proxy
    name=$(sed -n 's/^FROM \(rust:.*\) AS build$/\1/p' deploy/Dockerfile)
    IFS=- read -r version _ suite <<<"${name#rust:}"
    command -v debootstrap >/dev/null || DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends debootstrap
    debootstrap --variant=minbase --include=ca-certificates,gcc,libc6-dev "$suite" "$dir" >/dev/null
    # This machine may need a private CA to reach its package mirrors.
    cp -R /usr/local/share/ca-certificates "$dir/usr/local/share/"
    chroot "$dir" update-ca-certificates
    rm -rf "$dir"/var/cache/apt/archives/*.deb "$dir"/var/lib/apt/lists/*

    RUSTUP_HOME=$dir/usr/local/rustup rustup toolchain install --no-self-update --profile minimal "$version"
    install -D "$(command -v rustup)" "$dir/usr/local/cargo/bin/rustup"
    for proxy in cargo rustc; do
        ln -s rustup "$dir/usr/local/cargo/bin/$proxy"
    done
    tar -C "$dir" -c . | docker import --change 'ENV RUSTUP_HOME=/usr/local/rustup CARGO_HOME=/usr/local/cargo' \
        --change 'ENV PATH=/usr/local/cargo/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' - "$name"
    rm -rf --one-file-system "$dir"
}

case ${1:-} in
    prebuilt) build_from_layer ;;
    whole)
        [ -n "${CONTAINERS_DOCKER_HOST:-}" ] || create_base_image
        docker build --network host --progress plain -f deploy/Dockerfile -t rs-registry-tested .
        ;;
    *)
        echo "usage: $0 prebuilt|whole" >&2
        exit 2
        ;;
esac
# The server's default depends on the machine.
docker build --quiet --tag rs-registry-tested - <<END
FROM rs-registry-tested
ENV RS_REGISTRY_THREADS=${TEST_WORKERS:-4}
END
docker save --output "$CONTAINERS_DIR/image.tar" rs-registry-tested
