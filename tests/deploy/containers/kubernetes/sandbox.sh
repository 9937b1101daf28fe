# shellcheck shell=bash
# What the control plane and the machines share: their paths, and the isolation from the host.
#
# Machine N has the address 10.78.0.1N and the pods 10.79.N.0/24. Services are in 10.80.0.0/16.

# shellcheck source=tests/harness/network.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../../harness/network.sh"

tools=${XDG_CACHE_HOME:-$HOME/.cache}/rs-registry/tools
state=$CONTAINERS_DIR/state
# shellcheck disable=SC2034 # The scripts that source this file use it.
control_plane=10.78.0.1
controllers=(blkio cpu cpuacct cpuset devices freezer memory pids systemd)
export PATH=$CONTAINERS_DIR/bin:$tools/kubernetes/conda/bin:$tools/docker-engine/usr/bin:$tools/docker-engine/usr/sbin:$PATH:/usr/sbin
export KUBECONFIG=$state/kubeconfig

fail() {
    echo "failed: $*" >&2
    exit 1
}

eventually() {
    local deadline=$((SECONDS + 120)) output
    until output=$("$@" 2>&1); do
        [ $SECONDS -lt $deadline ] || fail "timed out waiting for: $*: $output"
        sleep 0.5
    done
}

# start_daemon NAME COMMAND...
start_daemon() {
    setsid --fork "${@:2}" </dev/null >>"$state/$1.log" 2>&1
}

# cgroup_paths NAME: a cgroup below this process's own, in each hierarchy.
cgroup_paths() {
    local controller own
    for controller in "${controllers[@]}"; do
        own=$(sed -nE "s/^[0-9]+:(name=)?$controller://p" /proc/self/cgroup)
        echo "/sys/fs/cgroup/$controller${own%/}/$1"
    done
}

# enter_cgroups PATH...
enter_cgroups() {
    local path file
    for path in "$@"; do
        mkdir -p "$path"
        # A cpuset accepts no process until it has CPUs and memory.
        for file in cpuset.cpus cpuset.mems; do
            [ ! -e "$path/$file" ] || cp "$path/../$file" "$path/$file"
        done
        echo 0 >"$path/cgroup.procs"
    done
}

# isolate HOST_NAME: call it first in new namespaces. It hides the host's sockets, state and cgroups, and makes all kernel
# settings read-only except those of the new network.
isolate() {
    local controller directory
    hostname "$1"
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    for controller in "${controllers[@]}"; do
        mount --mkdir -t cgroup -o "${controller/systemd/none,name=systemd}" cgroup "/sys/fs/cgroup/$controller"
    done
    mount -t tmpfs tmpfs /run
    for directory in /var/lib /var/log; do
        mkdir -p "$state/$1$directory"
        mount --bind "$state/$1$directory" "$directory"
    done
    ip link set lo up
    echo 1 >/proc/sys/net/ipv4/ip_forward
}
