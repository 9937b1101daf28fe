#!/usr/bin/env bash
# Writes the project's license and the third-party notices into a directory. Fails if a license text is missing.
# Compiles nothing, and needs Python 3.15. Set INSTALL_TOOLS=1 to install missing packages.
#
# Usage: packaging/release/licenses.sh DIRECTORY
#   LICENSES_DIR  Copy the files from this earlier output, instead of generating them again.
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: $0 DIRECTORY" >&2; exit 2; }
directory=$(realpath -m "$1")
if [ -n "${LICENSES_DIR:-}" ]; then
    exec install -D -m 644 -t "$directory" "$LICENSES_DIR"/{LICENSE,THIRD-PARTY-LICENSES,COPYRIGHT-rust-std.html}
fi
cd "$(dirname "$0")/../.."
. packaging/release/tools.sh

install_toolchain
need_command python3 python3
require_tools
toolchain_docs=$(rustc --print sysroot)/share/doc/rust
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cargo metadata --quiet --locked --format-version 1 >"$work/metadata.json"
# Every artifact has the same notices, which cover all release targets.
cargo tree --quiet --locked --color never --package rs-registry --edges normal --prefix none \
    --target={aarch64,x86_64}-{apple-darwin,unknown-linux-musl} >"$work/tree.txt"
python3 packaging/release/licenses/render.py "$work/metadata.json" "$work/tree.txt" "$toolchain_docs" >"$work/THIRD-PARTY-LICENSES"
install -D -m 644 "$toolchain_docs/COPYRIGHT-library.html" "$directory/COPYRIGHT-rust-std.html"
install -m 644 LICENSE "$work/THIRD-PARTY-LICENSES" "$directory/"
