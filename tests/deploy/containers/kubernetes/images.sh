#!/usr/bin/env bash
# Saves every image that the scenarios use as $CONTAINERS_DIR/images.tar. Pulls no image.
set -euo pipefail
cd "$(dirname "$0")/../../../.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}/rs-registry
work=$CONTAINERS_DIR/images
repository=images.example/rs-registry

# copy_libraries ROOT FILE...: the system libraries of these files, if they are dynamically linked.
copy_libraries() {
    local library
    for library in $({ ldd "${@:2}" 2>/dev/null || true; } | grep -oE '\s/(usr/)?lib(64|/[^/]*-linux-gnu)/\S+' | sort -u); do
        install -D "$library" "$1$library"
    done
}

# import_image NAME ROOT [DOCKERFILE_INSTRUCTION...]
import_image() {
    local changes=("${@:3}")
    tar -C "$2" -c . | docker import "${changes[@]/#/--change=}" - "$1" >/dev/null
}

# server_image BINARY VERSION
server_image() {
    local dir=$work/server-$2
    mkdir -p "$dir"
    strip -o "$dir/rs-registry" "$1"
    LICENSES_DIR=$work/licenses packaging/release/layer.sh "$dir/rs-registry" "$dir/layer.tar"
    CONTAINERS_DIR=$dir tests/deploy/containers/image.sh prebuilt
    docker tag rs-registry-tested "$repository:$2"
}

# busybox_root DIRECTORY
busybox_root() {
    install -D "$cache/tools/kubernetes/debian/bin/busybox" "$1/bin/busybox"
    install -d -m 1777 "$1/tmp"
    local applet
    for applet in $("$1/bin/busybox" --list); do
        [ "$applet" = busybox ] || ln -sf busybox "$1/bin/$applet"
    done
}

# A JRE with a shell, for the notes' init container, and the Spring client of tests/system/clients without a shell or keytool.
# The client runs until its standard input ends.
java_images() {
    local root=$work/spring java_home command
    java_home=$(dirname "$(dirname "$(realpath "$(command -v java)")")")
    busybox_root "$root"
    mkdir "$root/java"
    tar -C "$java_home" -c --dereference --exclude src.zip --exclude 'classes*.jsa' bin conf lib | tar -C "$root/java" -x
    copy_libraries "$root" "$root/java/bin/java" "$root/java/lib/server/libjvm.so" "$root"/java/lib/lib{java,net,nio,zip}.so
    import_image "$jre" "$root" 'ENV JAVA_HOME=/java PATH=/java/bin:/bin'

    rm -r "${root:?}/bin" "$root/java/bin/keytool"
    cp target/clients/spring/boot-3/client.jar "$root/"
    command=$(printf '"%s",' /java/bin/java -XX:TieredStopAtLevel=1 -Dtest.default-intervals=true -Dtest.transport=RestTemplate \
        -Dserver.port=8080 -jar /client.jar orders orders-1 orders http://127.0.0.1/ '{}')
    import_image images.example/orders:1 "$root" 'USER 1000' "CMD [${command%,}]"
}

version=$(sed -n 's/^version: //p' deploy/helm/rs-registry/Chart.yaml)
previous_version=$(git show "$PREVIOUS_RELEASE:deploy/helm/rs-registry/Chart.yaml" | sed -n 's/^version: //p')
busybox=$(sed -n 's/^ *busyboxImage: //p' deploy/helm/rs-registry/values.yaml)
jre=$(grep -o 'docker.io/[^ ]*' deploy/helm/rs-registry/templates/NOTES.txt)

packaging/release/licenses.sh "$work/licenses"
server_image "$CONTAINERS_DIR/bin/rs-registry" "$version"
docker tag "$repository:$version" rs-registry:latest
server_image "$cache/releases/$PREVIOUS_RELEASE/rs-registry" "$previous_version"
busybox_root "$work/busybox"
import_image "$busybox" "$work/busybox" 'ENV PATH=/bin'
import_image images.example/pause "$work/busybox" 'CMD ["/bin/sh", "-c", "trap exit TERM; sleep 86400 & wait"]'
java_images

docker save --output "$CONTAINERS_DIR/images.tar" "$repository:$version" "$repository:$previous_version" "$busybox" \
    images.example/pause images.example/orders:1 "$jre" rs-registry:latest
rm -rf "$work"
