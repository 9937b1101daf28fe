#!/usr/bin/env bash
# files.sh PROGRAM DIRECTORY [SAME]: puts a program with its unit, user, licenses, man pages and completions into a new
# directory, as they belong below /usr or /usr/local. If PROGRAM is for another processor, SAME is the one for this machine.
set -euo pipefail

program=$(realpath "$1")
directory=$(realpath -m "$2")
same=$(realpath "${3:-$1}")
cd "$(dirname "$0")/../.."
share=$directory/share

rm -rf "$directory"
install -D -m 755 "$program" "$directory/bin/rs-registry"
install -D -m 644 deploy/systemd/rs-registry.service "$directory/lib/systemd/system/rs-registry.service"
install -D -m 644 deploy/systemd/sysusers.conf "$directory/lib/sysusers.d/rs-registry.conf"
install -D -m 644 deploy/systemd/node.toml "$share/doc/rs-registry/examples/node.toml"
packaging/release/licenses.sh "$share/doc/rs-registry"
"$same" man "$share/man/man1"
gzip -9n "$share"/man/man1/*.1
mkdir -p "$share/bash-completion/completions" "$share/zsh/site-functions" "$share/fish/vendor_completions.d"
"$same" completions bash >"$share/bash-completion/completions/rs-registry"
"$same" completions zsh >"$share/zsh/site-functions/_rs-registry"
"$same" completions fish >"$share/fish/vendor_completions.d/rs-registry.fish"
