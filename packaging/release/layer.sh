#!/usr/bin/env bash
# layer.sh PROGRAM LAYER: writes the files of the container image into a tar archive, with their owners. Anybody may run
# it. Needs GNU tar, and the authorities of the package ca-certificates.
set -euo pipefail

program=$1
layer=$(realpath -m "$2")
# The user of the image, as in the Dockerfile.
user=65532
files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT

install -D -m 755 "$program" "$files/rs-registry"
# For https: in commands, and for a node's Eureka servers and webhooks that have no ca_file.
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$files/etc/ssl/certs/ca-certificates.crt"
"$(dirname "$0")/licenses.sh" "$files/usr/share/doc/rs-registry"
install -D -m 644 /usr/share/doc/ca-certificates/copyright "$files/usr/share/doc/ca-certificates/copyright"
install -d -m 755 "$files/data"
# For `dev --ephemeral`.
install -d -m 1777 "$files/tmp"

# The same files make the same archive.
options=(--directory "$files" --numeric-owner --sort name --mtime "@${SOURCE_DATE_EPOCH:-0}")
tar --create --file "$layer" "${options[@]}" --owner 0 --group 0 etc rs-registry tmp usr
tar --append --file "$layer" "${options[@]}" --owner "$user" --group "$user" data
