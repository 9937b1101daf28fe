#!/usr/bin/env bash
# One machine of cluster.sh: namespaces with containerd, a kubelet and kube-proxy. Its disk outlasts a power cut.
#
# Usage: machine.sh power-on|power-off NUMBER | exec NUMBER COMMAND...
set -euo pipefail
# shellcheck source=tests/deploy/containers/kubernetes/sandbox.sh
. "$(dirname "$0")/sandbox.sh"
[ -e /run/rs-registry-cluster ] || fail "run this inside cluster.sh"
name=machine$2
address=10.78.0.1$2
pod_network=10.79.$2.0/24
dir=$state/$name

write_configuration() {
    mkdir -p "$dir/cni"
    cat >"$dir/cni/pods.conf" <<END
{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "subnet": "$pod_network"}}
END
    # Root in a user namespace can neither lower OOM scores nor load AppArmor profiles.
    cat >"$dir/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]

[plugins."io.containerd.grpc.v1.cri"]
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
sandbox_image = "images.example/pause:latest"

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$tools/kubernetes/debian/usr/lib/cni"
conf_dir = "$dir/cni"
END
    # Anonymous access is safe because the network has no link to the outside.
    cat >"$dir/kubelet.yaml" <<END
kind: KubeletConfiguration
apiVersion: kubelet.config.k8s.io/v1beta1
authentication:
  anonymous: {enabled: true}
  webhook: {enabled: false}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
clusterDNS: [$control_plane]
clusterDomain: cluster.local
evictionHard: {nodefs.available: 200Mi}
failSwapOn: false
featureGates: {KubeletInUserNamespace: true}
imageGCHighThresholdPercent: 100
oomScoreAdj: 0
resolvConf: ""
syncFrequency: 10s
volumePluginDir: /run/volume-plugins
END
}

boot() {
    isolate "$name"
    mount --make-rshared /
    eventually ip link set eth0 up
    ip address add "$address/24" dev eth0
    ip route add default via "$control_plane"
    start_daemon "$name-containerd" containerd --config "$dir/containerd.toml"
    eventually ctr version
    if [ ! -e "$dir/has-images" ]; then
        ctr --namespace k8s.io images import "$CONTAINERS_DIR/images.tar"
        touch "$dir/has-images"
    fi
    start_daemon "$name-kubelet" kubelet --kubeconfig "$KUBECONFIG" --config "$dir/kubelet.yaml" --node-ip "$address"
    start_daemon "$name-proxy" kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr 10.79.0.0/16 --oom-score-adj 0 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-close-wait 0 --conntrack-tcp-timeout-established 0
    exec tini-static -- sleep infinity
}

# Only in a user namespace does the kubelet tolerate read-only kernel settings. Such a namespace can mount /proc only
# if its parent has a complete one, and only a process outside it can map more than one user.
enter_user_namespace() {
    local cgroups
    mapfile -t cgroups < <(cgroup_paths "$name")
    enter_cgroups "${cgroups[@]}"
    exec setsid unshare --mount --mount-proc unshare --user "$0" await-users "$1"
}

has_no_users() {
    ! grep -q . "/proc/$1/uid_map"
}

power_on() {
    local parent pid
    write_configuration
    enter_user_namespace "$1" </dev/null >>"$state/$name.log" 2>&1 &
    parent=$!
    eventually has_no_users $parent
    echo '0 0 100000' >/proc/$parent/gid_map
    echo '0 0 100000' >/proc/$parent/uid_map
    eventually pgrep --parent $parent --full 'machine.sh boot'
    pid=$(pgrep --parent $parent)
    echo "$pid" >"$dir/pid"
    ip link add "$name" master lan up type veth peer eth0 address "02:00:00:78:00:1$1" netns "$pid"
    ip route replace "$pod_network" via "$address"
}

case $1 in
    power-on) power_on "$2" ;;
    power-off)
        # The link goes first, so that no connection is closed.
        ip link delete "$name"
        kill -KILL "$(cat "$dir/pid")"
        ;;
    exec) exec nsenter --target "$(cat "$dir/pid")" --mount --net --pid -- "${@:3}" ;;
    await-users)
        while has_no_users $$; do sleep 0.1; done
        exec unshare --cgroup --ipc --mount --net --pid --uts --mount-proc --kill-child "$0" boot "$2"
        ;;
    boot) boot ;;
    *) fail "unknown command \"$1\"" ;;
esac
