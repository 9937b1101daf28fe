#!/usr/bin/env bash
# Runs the manual's commands as printed, on containers that boot systemd: the installation, a Spring client over TLS,
# a replacement and a renewal without a failed heartbeat, and then a CA rotation, a password change, a restore, a
# recovery, daily operations, membership changes, and a node with another data disk and port 443.
# Only ssh, scp and sudo are stand-ins. Needs root, systemd-nspawn, a JDK and Maven.
#
# Usage: tests/deploy/install/manual.sh RS_REGISTRY
# shellcheck disable=SC2317,SC2329 # The manual's commands call some of these functions.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/harness/manual.sh
. "$root/tests/harness/manual.sh"
# shellcheck source=tests/harness/network.sh
. "$root/tests/harness/network.sh"
binary=$(realpath "$1")
PATH=$PATH:/usr/sbin
hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)

if [ $$ -ne 1 ]; then
    "$root/benches/gameday/clients/build.sh"
    # Each systemd needs its own subtree, below this process's cgroup.
    TEST_CGROUP=$(sed -n 's/^0:://p' /proc/self/cgroup)/rs-registry-manual-$$
    export TEST_CGROUP
    mkdir "$hierarchy$TEST_CGROUP"
    trap 'find "$hierarchy$TEST_CGROUP" -depth -type d -delete' EXIT
    # However the test ends, the kernel removes its processes, links and mounts with these namespaces.
    unshare --net --mount --pid --mount-proc --kill-child "$0" "$binary"
    exit
fi
require_empty_network
mount -t tmpfs tmpfs /run
work=/run/manual
mkdir -p $work/{bin,operator}
# Hides any version 1 hierarchies.
mount --bind "$hierarchy" /sys/fs/cgroup
trap '[ $? -eq 0 ] || tail -n 30 $work/*.log' EXIT

fail() {
    echo "manual: $*" >&2
    exit 1
}

eventually() {
    local deadline=$((SECONDS + 180))
    until "$@" >$work/last-attempt.log 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "timed out waiting for: $*"
        sleep 1
    done
}

# boot NUMBER: starts a machine with this one's /usr and an empty configuration.
boot() {
    local name=node$1 dir
    local machine=$work/$name
    mkdir -p "$machine"/{etc,root,usr} "$machine".{upper,work}
    mount -t overlay overlay -o "lowerdir=/usr,upperdir=$machine.upper,workdir=$machine.work" "$machine/usr"
    rm -f "$machine"/usr/{local/bin/rs-registry,bin/rs-registry,lib/systemd/system/rs-registry.service}
    for dir in bin sbin lib lib64; do
        ln -s usr/$dir "$machine/$dir"
    done
    cp /etc/hosts "$machine/etc/"
    install -D -m 644 /dev/stdin "$machine/etc/systemd/system.conf" <<END
[Manager]
DefaultEnvironment=RS_REGISTRY_THREADS=${TEST_WORKERS:-4}
END
    systemd-sysusers --root "$machine" basic.conf 2>/dev/null
    systemd-id128 new >"$machine/etc/machine-id"
    install /dev/stdin "$machine/usr/local/bin/sudo" <<'END'
#!/bin/bash
[ "$1" != -u ] || exec setpriv --reuid "$2" --regid "$2" --clear-groups "${@:3}"
exec "$@"
END
    ip netns add "$name"
    ip link add "$name" up master lan type veth peer name eth0 netns "$name"
    ip -n "$name" addr add "10.93.0.$1/24" dev eth0
    ip -n "$name" link set eth0 up
    ip -n "$name" link set lo up
    start_container "$name" >"$machine.log" 2>&1 </dev/null &
    echo $! >"$machine.pid"
    eventually ssh "$name" systemctl is-active basic.target
}

start_container() {
    mkdir "/sys/fs/cgroup$TEST_CGROUP/$1"
    echo 0 >"/sys/fs/cgroup$TEST_CGROUP/$1/cgroup.procs"
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --quiet --boot --directory "$work/$1" \
        --network-namespace-path "/run/netns/$1" --register no --keep-unit --link-journal no --console pipe \
        -- --unit basic.target
}

ssh() {
    [ "$1" != -t ] || shift
    nsenter --all --target "$(pgrep --parent "$(cat "$work/$1.pid")")" \
        /usr/bin/env -i PATH=/usr/local/bin:/usr/bin:/usr/sbin bash -c "cd /root && ${*:2}"
}

scp() {
    local destination=${*: -1}
    cp "${@:1:$#-1}" "$work/${destination%:}/root/"
}

# The application is a Spring client that starts when its input says so.
java() {
    local zone
    if [[ " $* " != *" -jar "* ]]; then
        command java "$@"
        return
    fi
    zone=$(block install.md "Connect a Spring application" 1 properties | cut -d= -f2)
    command java -Deureka.instance.lease-renewal-interval-in-seconds=5 \
        -Dlogging.level.com.netflix.discovery.DiscoveryClient=debug "$@" 10.93.0.254 "$zone" 1000 \
        <<<"start orders-1 orders 8080 true" >$work/spring.log 2>&1 &
    spring=$!
}

hosts="node1 node2 node3"
follow() {
    echo "--- $*"
    eval "$(block "$@" | sed "s/in node1 node2 node3;/in $hosts;/")"
}

follow_on() {
    echo "--- $*"
    # shellcheck disable=SC2029 # The block is read here and runs there.
    ssh "$1" "$(block "${@:2}")"
}

heartbeats() {
    grep -c 'Heartbeat status: 200' $work/spring.log || true
}

has_heartbeats() {
    [ "$(heartbeats)" -ge "$1" ]
}

await_heartbeats() {
    eventually has_heartbeats $(($(heartbeats) + 2))
}

serves_current_certificate() {
    openssl s_client -connect "$1:8761" </dev/null | openssl x509 | cmp - "$1/node.pem"
}

# responds_with STATUS HOST PASSWORD_FILE
responds_with() {
    [ "$(curl -s -o /dev/null -w '%{http_code}' --cacert operator/ca.pem -u "apps:$(cat "$3")" "https://$2:8761/metrics")" = "$1" ]
}

ip link set lo up
ip link add lan up address 02:00:00:00:00:fe type bridge
ip addr add 10.93.0.254/24 dev lan
echo "127.0.0.1 localhost $(hostname)" >$work/hosts
for number in 1 2 3 4 5 6 7; do
    echo "10.93.0.$number node$number" >>$work/hosts
done
mount --bind $work/hosts /etc/hosts
for number in 1 2 3 4; do
    boot $number
done
cp "$binary" $work/bin/rs-registry
PATH=$work/bin:$PATH
cd $work/operator

follow install.md "Certificates and users" 1
follow install.md systemd 1
follow install.md "Verify the cluster" 1
ssh node1 systemctl is-enabled rs-registry
first_pid=$(ssh node1 systemctl show --property MainPID rs-registry)

unset JAVA_HOME
REGISTRY_PASSWORD=$(cat operator/apps.password)
export REGISTRY_PASSWORD
ln -s "$root/target/gameday/clients/application/clients.jar" app.jar
follow install.md "Connect a Spring application" 1
eventually rs-registry get ORDERS orders-1
await_heartbeats

ssh node3 systemctl disable --now rs-registry
hosts="node1 node2 node4"
follow membership.md "Replace a node" 1
follow membership.md "Replace a node" 2
follow membership.md "Replace a node" 3
await_heartbeats

follow security.md "Renew certificates" 1
follow install.md systemd 1
for host in $hosts; do
    eventually serves_current_certificate "$host"
done
await_heartbeats
[ "$(ssh node1 systemctl show --property MainPID rs-registry)" = "$first_pid" ] || fail "install restarted node1"
! grep -E 'unable to send heartbeat|Heartbeat status: [^2]|task supervisor timed out' $work/spring.log ||
    fail "a heartbeat failed"
echo "manual: $(heartbeats) heartbeats, and none failed"

for step in 1 2 3; do
    follow security.md "Rotate the CA" $step | tee $work/rotation.log
    follow install.md systemd 1
    for host in $hosts; do
        eventually serves_current_certificate "$host"
    done
    # After the switch, a new connection must work with the trust store of the first step.
    pkill --parent "$spring" || kill "$spring"
    wait "$spring" || true
    if [ $step -eq 2 ]; then
        eval "$(block install.md "Connect a Spring application" 1 | tail -n 1)"
    else
        # During a rotation, the manual defers to the commands that init prints.
        eval "$(sed -n '/cacerts/,/-jar app.jar/p' $work/rotation.log)"
    fi
    sleep 1
    await_heartbeats
done

cp operator/apps.password $work/old.password
follow security.md "Change the passwords" 1
follow install.md systemd 1
for host in $hosts; do
    eventually responds_with 200 "$host" operator/apps.password
    eventually responds_with 200 "$host" $work/old.password
    eventually ssh "$host" "journalctl -u rs-registry | grep 'previous password used.*apps.*10.93.0.254'"
done
pkill --parent "$spring" || kill "$spring"
wait "$spring" || true
REGISTRY_PASSWORD=$(cat operator/apps.password)
: >$work/spring.log
follow install.md "Connect a Spring application" 1
await_heartbeats
uses=$(follow security.md "Change the passwords" 2)
[ "$(grep -c '_total [1-9]' <<<"$uses")" -eq 3 ] || fail "a node did not count the old password: $uses"
await_heartbeats
[ "$(follow security.md "Change the passwords" 2)" = "$uses" ] || fail "the old password is still in use"
follow security.md "Change the passwords" 3
follow install.md systemd 1
for host in $hosts; do
    eventually responds_with 401 "$host" $work/old.password
done
await_heartbeats

follow backup.md "Back up" 1
for host in $hosts; do
    ssh "$host" systemctl stop rs-registry
    scp registry.backup "$host:"
done
for host in $hosts; do
    follow_on "$host" backup.md Restore 1
done
rs-registry cluster wait-healthy
rs-registry init --cluster-name registry-2
follow install.md systemd 1

for host in $hosts; do
    ssh "$host" systemctl stop rs-registry
done
follow_on node1 backup.md "Permanent quorum loss" 1
follow_on node2 backup.md "Permanent quorum loss" 2
follow_on node4 backup.md "Permanent quorum loss" 2
# The replacement has changed a host, and used the ID 4.
eval "$(block backup.md "Permanent quorum loss" 3 | sed s/node3/node4/)"
follow install.md systemd 1
eval "$(block backup.md "Permanent quorum loss" 4 | tr 45 56)"
[[ $(rs-registry cluster status) == *"3 voters"* ]] || fail "the recovered cluster lacks a voter"
await_heartbeats

follow operations.md "Take an instance out of service" 1
[[ $(follow operations.md "Event history" 1) == *"admin (ticket-4711)"* ]] || fail "the history lacks the override"
follow_on node2 cli.md health 1

follow_on node2 membership.md "Rebuild a node that lost its disk" 1
follow operations.md "Rolling restart" 1

# The next ID is 7. That node joins on node6, moves to node7, and leaves.
boot 6
boot 7
eval "$(block membership.md "Add a node" 1 | sed s/node4/node6/)"
hosts="node1 node2 node4 node6"
follow install.md systemd 1
eval "$(block membership.md "Add a node" 2 | tr 4 7)"
for step in 1 2; do
    eval "$(block membership.md "Move a node" $step | sed 's/node3/node6/g; s/node4/node7/g')"
done
hosts="node1 node2 node4 node7"
follow install.md systemd 1
follow install.md "Verify the cluster" 1
[[ $(rs-registry cluster status) == *"4 voters"*node7:9761* ]] || fail "the moved node is not a voter"
! ssh node7 "journalctl -u rs-registry | grep 'admission barrier'" || fail "the moved node did not find its data"
[[ $(rs-registry cluster status) != "node 7 is the leader"* ]] || rs-registry cluster transfer-leader
eval "$(block membership.md "Remove a node" 1 | tr 4 7)"
ssh node7 systemctl disable --now rs-registry
hosts="node1 node2 node4"
follow install.md systemd 1
follow install.md "Verify the cluster" 1
await_heartbeats

# A node of another cluster, whose name does not resolve when it first starts again.
boot 5
mkdir $work/other
cd $work/other
rs-registry init node5
ssh node5 "mount --mkdir -t tmpfs tmpfs /mnt/ssd"
eval "$(block systemd.md "Another disk or port" 1 | sed s/node1/node5/)"
sed -i /peer_listen_addr/d node5/node.toml
hosts=node5
follow install.md systemd 1
eventually rs-registry health --urls https://node5:443 --ca-file operator/ca.pem
ssh node5 test -e /mnt/ssd/rs-registry/MARKER
ssh node5 "sed -i /node5/d /etc/hosts && systemctl restart --no-block rs-registry"
sleep 15
ssh node5 "echo 10.93.0.5 node5 >>/etc/hosts"
eventually rs-registry health --urls https://node5:443 --ca-file operator/ca.pem
echo "manual: passed"
