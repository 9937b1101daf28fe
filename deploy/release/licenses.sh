#!/usr/bin/env bash
# Writes the project's license and the third-party notices into a directory. Fails if a license text is missing.
# Installs cargo-about with .ci/tool, and needs Python 3.11. Set INSTALL_TOOLS=1 to install missing packages.
#
# Usage: deploy/release/licenses.sh DIRECTORY
#   LICENSES_DIR  Copy the files from this earlier output, instead of generating them again.
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: $0 DIRECTORY" >&2; exit 2; }
directory=$(realpath -m "$1")
if [ -n "${LICENSES_DIR:-}" ]; then
    exec install -D -m 644 -t "$directory" "$LICENSES_DIR"/{LICENSE,THIRD-PARTY-LICENSES,COPYRIGHT-rust-std.html}
fi
cd "$(dirname "$0")/../.."
. deploy/release/tools.sh

install_toolchain
need_command python3 python3
require_tools
cargo_about=$(.ci/tool cargo-about)
toolchain_docs=$(rustc --print sysroot)/share/doc/rust
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cargo fetch --quiet --locked
# With --frozen, the texts come from the crates in Cargo.lock, and never from their repositories.
"$cargo_about" generate --frozen --fail --config deploy/release/licenses/about.toml --format json --output-file "$work/report.json"
python3 deploy/release/licenses/render.py "$work/report.json" "$toolchain_docs" >"$work/THIRD-PARTY-LICENSES"
install -D -m 644 "$toolchain_docs/COPYRIGHT-library.html" "$directory/COPYRIGHT-rust-std.html"
install -m 644 LICENSE "$work/THIRD-PARTY-LICENSES" "$directory/"
