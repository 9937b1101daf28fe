#!/usr/bin/env bash
# Runs a command with an empty Docker engine, and with docker, buildx and Compose in its PATH.
#
# The engine runs in new namespaces, without a route to anywhere, and the kernel removes them when the command ends.
# It never uses an engine that the environment happens to point to: only CONTAINERS_DOCKER_HOST selects another one.
#
# Usage: tests/deploy/containers/engine.sh --install | [--host-network] COMMAND...
#   --install       Only download the engine.
#   --host-network  Share this machine's network, so that a build can download packages. Creates no link or firewall rule.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../../..")
tools=${XDG_CACHE_HOME:-$HOME/.cache}/rs-registry/tools/docker-engine
state=$root/target/containers-engine
PATH=$PATH:/usr/sbin

fail() {
    echo "engine: $*" >&2
    exit 1
}

# Unpacks Debian's engine, because installing it would also start it, and could replace this machine's Docker.
install_engine() {
    local missing=() package
    for package in curl iptables libdevmapper1.02.1 libseccomp2; do
        [ "$(dpkg-query --show --showformat '${db:Status-Status}' $package 2>/dev/null)" = installed ] || missing+=("$package")
    done
    if [ "${#missing[@]}" -gt 0 ] || [ ! -e "$tools/installed" ]; then
        apt-get update -q
        DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}"
    fi
    if [ ! -e "$tools/installed" ]; then
        rm -rf "$tools"
        mkdir -p "$tools"
        (cd "$tools" && apt-get download -q -o APT::Sandbox::User=root docker.io containerd runc tini)
        for package in "$tools"/*.deb; do
            dpkg --extract "$package" "$tools"
            rm "$package"
        done
        touch "$tools/installed"
    fi
    install_plugins
}

install_plugins() {
    local plugins=$tools/config/cli-plugins compose buildx version
    compose=$("$root/.ci/tool" docker-compose)
    buildx=$("$root/.ci/tool" docker-buildx)
    mkdir -p "$plugins"
    ln -sf "$compose" "$plugins/"
    # Only Docker's own builds of buildx know their version, and Compose rejects one that reports none.
    version=$(basename "${buildx%/bin/*}")
    install /dev/stdin "$plugins/docker-buildx" <<END
#!/bin/sh
[ "\$1" = docker-cli-plugin-metadata ] || exec "$buildx" "\$@"
"$buildx" "\$@" | sed 's/v0.0.0+unknown/v${version##*-}/'
END
}

# The manual's commands use fixed names for containers and volumes, and the scenarios delete all of both.
use_named_engine() {
    export DOCKER_HOST=$CONTAINERS_DOCKER_HOST
    [[ $DOCKER_HOST == unix://* ]] ||
        fail "invalid CONTAINERS_DOCKER_HOST \"$DOCKER_HOST\": the tests need local ports and paths, so name a unix:// socket"
    local contents
    contents=$(docker ps --all --quiet && docker volume ls --quiet) || fail "cannot query the engine at $DOCKER_HOST"
    [ -z "$contents" ] ||
        fail "the engine at $DOCKER_HOST has containers or volumes, which the tests would delete; use a disposable one"
    exec "$@"
}

remove_state() {
    find "$cgroup" -depth -type d -delete
    rm -rf --one-file-system "$state"
}

# Runs this script again as the first process of new namespaces, in a cgroup below the caller's.
enter_namespaces() {
    local hierarchy namespaces=(--mount --pid --ipc --uts --cgroup)
    $has_host_network || namespaces+=(--net)
    hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) || fail "cgroup v2 is not mounted"
    cgroup=$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/rs-registry-containers-$$
    rm -rf --one-file-system "$state"
    mkdir -p "$cgroup" "$state"
    trap remove_state EXIT
    (
        echo 0 >"$cgroup/cgroup.procs"
        exec unshare "${namespaces[@]}" --mount-proc --kill-child "$0" --inside "$@"
    )
}

# Hides this machine's sockets and cgroups, and keeps the engine from changing its kernel settings.
isolate() {
    local resolver nameservers
    resolver=$(realpath /etc/resolv.conf)
    nameservers=$(cat "$resolver")
    mount -t tmpfs tmpfs /run
    [ -e "$resolver" ] || install -D -m 644 /dev/stdin "$resolver" <<<"$nameservers"
    mount --bind /proc/sys /proc/sys
    if ! $has_host_network; then
        mount --bind /proc/sys/net /proc/sys/net
        ip link set lo up
    fi
    mount -o remount,bind,ro /proc/sys
    umount --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    # A cgroup that has processes cannot delegate controllers to its children.
    mkdir /sys/fs/cgroup/engine
    echo 0 >/sys/fs/cgroup/engine/cgroup.procs
}

wait_for() {
    local deadline=$((SECONDS + 120))
    until "$@" >/dev/null 2>&1; do
        if [ $SECONDS -ge $deadline ]; then
            tail -n 30 "$state"/*.log >&2
            fail "timed out waiting for: $*"
        fi
        sleep 0.1
    done
}

start_engine() {
    local network=()
    ! $has_host_network || network=(--bridge none --iptables=false --ip-forward=false --ip-masq=false)
    export PATH=$tools/usr/bin:$tools/usr/sbin:$PATH DOCKER_BUILDKIT=1 DOCKER_CONFIG=$state/client
    export DOCKER_HOST=unix:///run/docker.sock
    cp -a "$tools/config" "$DOCKER_CONFIG"
    cat >"$state/containerd.toml" <<END
version = 2
root = "$state/containerd"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
END
    echo "{\"deprecated-key-path\": \"$state/key.json\"}" >"$state/daemon.json"
    containerd --config "$state/containerd.toml" >"$state/containerd.log" 2>&1 &
    wait_for ctr version
    # Lowering the OOM score needs a capability that root in a container may lack.
    dockerd --config-file "$state/daemon.json" --data-root "$state/docker" --containerd /run/containerd/containerd.sock \
        --exec-opt native.cgroupdriver=cgroupfs --oom-score-adjust 0 "${network[@]}" >"$state/dockerd.log" 2>&1 &
    wait_for docker info
}

[ "$(id -u)" -eq 0 ] || fail "run this as root"
is_inside=false has_host_network=false
if [ "${1:-}" = --inside ] && [ $$ -eq 1 ]; then
    is_inside=true
    shift
fi
arguments=("$@")
if [ "${1:-}" = --host-network ]; then
    has_host_network=true
    shift
fi
unset DOCKER_HOST DOCKER_CONTEXT DOCKER_TLS_VERIFY "${!COMPOSE_@}" "${!BUILDX_@}" "${!RS_REGISTRY_@}" RS_REGISTRY

if $is_inside; then
    isolate
    start_engine
    # Not `exec`: the first process must reap orphans.
    "$@"
elif [ "${1:-}" = --install ]; then
    install_engine
elif [ -n "${CONTAINERS_DOCKER_HOST:-}" ]; then
    use_named_engine "$@"
else
    install_engine >&2
    enter_namespaces "${arguments[@]}"
fi
