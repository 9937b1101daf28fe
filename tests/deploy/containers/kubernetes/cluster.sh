#!/usr/bin/env bash
# Runs a command with a new Kubernetes cluster of three machines, its DNS, and kubectl and Helm in the PATH.
#
# The cluster runs in new namespaces, without a route to anywhere, and the kernel removes them when the command ends.
# It enforces no NetworkPolicy, and its volumes are directories that every machine can mount.
#
# Usage: tests/deploy/containers/kubernetes/cluster.sh --install | COMMAND...
set -euo pipefail
here=$(realpath "$(dirname "$0")")
# shellcheck source=tests/deploy/containers/kubernetes/sandbox.sh
. "$here/sandbox.sh"

install_tools() {
    local dir=$tools/kubernetes package packages=(busybox-static containernetworking-plugins prometheus)
    "$here/../engine.sh" --install
    ln -sf "$("$here/../../../../.ci/tool" helm)" "$CONTAINERS_DIR/bin/"
    [ "$(cat "$dir/installed" 2>/dev/null)" != "${packages[*]}" ] || return 0
    rm -rf "$dir"
    mkdir -p "$dir/debian"
    micromamba create -qy -p "$dir/conda" --override-channels -c conda-forge \
        kubernetes-{client,node,server}==1.34.3 coredns==1.8.4 etcd==3.4.16
    (cd "$dir" && apt-get download -q -o APT::Sandbox::User=root "${packages[@]}")
    for package in "$dir"/*.deb; do
        dpkg --extract "$package" "$dir/debian"
        rm "$package"
    done
    echo "${packages[*]}" >"$dir/installed"
}

remove_state() {
    local path
    for path in "${cgroups[@]}"; do
        eventually find "$path" -depth -type d -delete
    done
    # Keeps the logs.
    find "$state" -mindepth 1 -maxdepth 1 -type d -exec rm -rf --one-file-system {} +
}

enter_namespaces() {
    [ -d /sys/fs/cgroup/memory ] || fail "this suite needs cgroup v1"
    mapfile -t cgroups < <(cgroup_paths "rs-registry-kubernetes-$$")
    rm -rf --one-file-system "$state"
    mkdir -p "$state"
    trap remove_state EXIT
    (
        enter_cgroups "${cgroups[@]}"
        exec unshare --cgroup --ipc --mount --net --pid --uts --mount-proc --kill-child \
            tini-static -- "$here/cluster.sh" --inside "$@"
    )
}

create_network() {
    require_empty_network
    mkdir "$state"/etc-{changes,work}
    mount -t overlay -o "lowerdir=/etc,upperdir=$state/etc-changes,workdir=$state/etc-work" overlay /etc
    rm /etc/hosts /etc/resolv.conf
    echo '127.0.0.1 localhost' >/etc/hosts
    printf '%s\n' "nameserver $control_plane" 'search svc.cluster.local' 'options ndots:3' >/etc/resolv.conf
    # A bridge otherwise takes the address of a port, which changes when a machine loses power.
    ip link add lan address 02:00:00:78:00:01 up type bridge
    ip address add "$control_plane/24" dev lan
    echo 0 >/proc/sys/net/ipv4/conf/all/send_redirects
    echo 0 >/proc/sys/net/ipv4/conf/lan/send_redirects
    # The first machine's kube-proxy routes this one's connections to Services.
    ip route add 10.80.0.0/16 via 10.78.0.11
}

start_control_plane() {
    local cert=$state/api.pem key=$state/api.key token
    token=$(openssl rand -hex 24)
    echo "$token,operator,operator,system:masters" >"$state/tokens.csv"
    openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=kubernetes -addext "subjectAltName=IP:$control_plane,IP:10.80.0.1" \
        -out "$cert" -keyout "$key" 2>/dev/null
    {
        kubectl config set-cluster test --server "https://$control_plane:6443" --certificate-authority "$cert"
        kubectl config set-credentials operator --token "$token"
        kubectl config set-context test --cluster test --user operator
        kubectl config use-context test
    } >/dev/null

    start_daemon etcd etcd --data-dir /run/etcd
    start_daemon apiserver kube-apiserver --advertise-address "$control_plane" --authorization-mode RBAC \
        --etcd-servers http://127.0.0.1:2379 --kubelet-preferred-address-types InternalIP \
        --service-account-issuer test --service-account-key-file "$key" --service-account-signing-key-file "$key" \
        --service-cluster-ip-range 10.80.0.0/16 --tls-cert-file "$cert" --tls-private-key-file "$key" \
        --token-auth-file "$state/tokens.csv"
    eventually kubectl get --raw /readyz
    local common=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
    start_daemon scheduler kube-scheduler "${common[@]}"
    start_daemon controller-manager kube-controller-manager "${common[@]}" --root-ca-file "$cert" \
        --service-account-private-key-file "$key" --flex-volume-plugin-dir /run/volume-plugins

    cat >"$state/Corefile" <<END
. {
    bind $control_plane
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG test
    }
}
END
    start_daemon coredns coredns -conf "$state/Corefile"
}

# A released volume is never reused, so these must last for all scenarios.
create_volumes() {
    local number
    cat <<END
kind: StorageClass
apiVersion: storage.k8s.io/v1
metadata:
  name: standard
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: kubernetes.io/no-provisioner
END
    for number in {1..100}; do
        mkdir -p "$state/volumes/$number"
        cat <<END
---
kind: PersistentVolume
apiVersion: v1
metadata: {name: volume-$number}
spec:
  storageClassName: standard
  accessModes: [ReadWriteOnce]
  capacity: {storage: 4Gi}
  local: {path: "$state/volumes/$number"}
  nodeAffinity:
    required:
      nodeSelectorTerms: [matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]]
END
    done
}

start_cluster() {
    local number
    umount --lazy /sys
    isolate control-plane
    touch /run/rs-registry-cluster
    create_network
    start_control_plane
    for number in 1 2 3; do
        "$here/machine.sh" power-on $number
    done
    create_volumes | kubectl create -f - >/dev/null
    eventually kubectl wait --for condition=Ready node/machine{1,2,3}
    eventually kubectl get serviceaccount default
}

[ "$(id -u)" -eq 0 ] || fail "run this as root"
unset {all,http,https,no}_proxy {ALL,HTTP,HTTPS,NO}_PROXY "${!HELM_@}" "${!RS_REGISTRY_@}"
if [ "${1:-}" = --install ]; then
    install_tools
elif [ "${1:-}" = --inside ] && [ $PPID -eq 1 ]; then
    export HELM_CACHE_HOME=$state/cache HELM_CONFIG_HOME=$state/cache HELM_DATA_HOME=$state/cache KUBECACHEDIR=$state/cache
    start_cluster
    "${@:2}"
else
    enter_namespaces "$@"
fi
