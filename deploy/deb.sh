#!/usr/bin/env bash
# deb.sh [PROGRAM [ARCHITECTURE SAME]]: packs a static program for Debian and Ubuntu, with its unit, user, man pages and
# completions, and says where the package is. Without PROGRAM it takes the one that build.sh makes. If PROGRAM is for
# another processor (amd64 or arm64), SAME is the one for this machine. Needs dpkg-deb.
# DEB_MAINTAINER sets the maintainer, as "NAME <EMAIL>".
set -euo pipefail
cd "$(dirname "$0")/.."

if [ $# -eq 0 ]; then
    # First, so that a missing license text is reported before the long build.
    LICENSES_DIR='' packaging/release/licenses.sh target/licenses
    export LICENSES_DIR=$PWD/target/licenses
    deploy/build.sh
    set -- "${CARGO_TARGET_DIR:-target}/$(uname -m)-unknown-linux-musl/dist/rs-registry"
fi
program=$1
architecture=${2:-$(dpkg --print-architecture)}
same=${3:-$program}
version=$("$same" -V | cut -d' ' -f2)
package=target/deb/rs-registry_${version}_$architecture.deb
root=target/deb/root
doc=$root/usr/share/doc/rs-registry
# The format requires an address. The default is at a reserved domain.
maintainer=${DEB_MAINTAINER:-rs-registry maintainers <rs-registry@example.org>}
depends="ca-certificates, systemd"
# A plain Cargo build, such as the one that CI packages, names a dynamic loader.
! grep -qa /ld-linux <(head -c 4096 "$program") || depends+=", libc6, libgcc-s1"
# File modes in the package must not depend on the caller.
umask 022

rm -rf "$root"
packaging/release/files.sh "$program" "$root/usr" "$same"
# Debian's own place for what packages bring.
mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"

install -m 644 packaging/deb/copyright "$doc/copyright"
install -D -m 644 packaging/deb/lintian-overrides "$root/usr/share/lintian/overrides/rs-registry"
gzip -9n <CHANGELOG.md >"$doc/NEWS.gz"
gzip -9n >"$doc/changelog.gz" <<END
rs-registry ($version) stable; urgency=medium

  * Release $version. See NEWS.gz for the changes.

 -- $maintainer  $(date -uR -d "@${SOURCE_DATE_EPOCH:-$(date +%s)}")
END

install -D -m 755 -t "$root/DEBIAN" packaging/deb/postinst packaging/deb/prerm packaging/deb/postrm
(cd "$root" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums)
cat >"$root/DEBIAN/control" <<END
Package: rs-registry
Version: $version
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(du -sk "$root/usr" | cut -f1)
Depends: $depends
Section: net
Priority: optional
Description: highly available, Eureka-compatible service registry
 A service discovery server that implements Netflix Eureka's REST API and
 replicates its registry with Raft. Eureka clients work unchanged.
END
dpkg-deb --build --root-owner-group "$root" "$package"
