#!/usr/bin/env bash
# Installs, upgrades, removes and purges a package with dpkg, in a disposable overlay of this machine's root file system
# with a fake systemctl. Needs root, and the package's dependencies.
#
# Usage: tests/deploy/install/deb.sh PACKAGE
set -euo pipefail
fail() { echo "deb: $*" >&2; exit 1; }

if [ "$1" != --in-namespace ]; then
    work=$(mktemp -d)
    trap 'rmdir "$work"' EXIT
    unshare --mount --propagation private "$0" --in-namespace "$work" "$1"
    exit
fi

work=$2 root=$2/root
mount -t tmpfs tmpfs "$work"
mkdir "$root" "$work/upper" "$work/work"
mount -t overlay overlay -o "lowerdir=/,upperdir=$work/upper,workdir=$work/work" "$root"
mount -t tmpfs tmpfs "$root/run"
mount -t tmpfs tmpfs "$root/dev"
touch "$root/dev/null"
mount --bind /dev/null "$root/dev/null"
mkdir -p "$root/run/systemd/system"
cp "$3" "$root/run/package.deb"
# Container images forbid starting services.
rm -f "$root/usr/sbin/policy-rc.d" "$root/usr/bin/systemctl" "$root/bin/systemctl"
cat >"$root/usr/bin/systemctl" <<'END'
#!/bin/sh
echo "$*" >>/run/calls
[ ! -e /run/fail ]
END
chmod +x "$root/usr/bin/systemctl"

# run_dpkg ARGUMENT...
run_dpkg() {
    : >"$root/run/calls"
    chroot "$root" dpkg --no-triggers "$@" >"$work/output" 2>&1 || fail "dpkg $* failed: $(<"$work/output")"
}
expect_call() { grep -qxF -- "$1" "$root/run/calls" || fail "expected \"systemctl $1\" in: $(<"$root/run/calls")"; }

run_dpkg --install /run/package.deb
[ "$(chroot "$root" stat -c '%U:%G %a' /etc/rs-registry)" = "root:rs-registry 750" ] || fail "/etc/rs-registry has the wrong owner or mode"
! grep -qE '(^| )(start|restart|enable) ' "$root/run/calls" || fail "installing started an unconfigured node"
mkdir -p "$root/var/lib/rs-registry"
touch "$root/etc/rs-registry/node.toml" "$root/var/lib/rs-registry/data"

run_dpkg --install /run/package.deb
expect_call "try-restart rs-registry.service"
! grep -q "failed to restart" "$work/output" || fail "a successful restart printed a warning"

touch "$root/run/fail"
run_dpkg --install /run/package.deb
grep -q "failed to restart" "$work/output" || fail "a failed restart printed no warning"

run_dpkg --remove rs-registry
expect_call "stop rs-registry.service"
expect_call "disable rs-registry.service"
[ -e "$root/etc/rs-registry/node.toml" ] || fail "removing deleted the configuration"

run_dpkg --purge rs-registry
[ ! -e "$root/etc/rs-registry" ] || fail "purging kept the configuration"
[ -e "$root/var/lib/rs-registry/data" ] || fail "purging deleted the data"
echo "deb: passed"
