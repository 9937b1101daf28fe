#!/usr/bin/env bash
# build.sh [amd64|arm64 ...]: builds rs-registry for these processors, or else for this machine's, each as one static
# binary that needs nothing of the Linux it runs on, and says where it is.
# Needs rustup. If another tool is missing, prints the commands that install it; with INSTALL_TOOLS=1, runs them.
set -euo pipefail
cd "$(dirname "$0")/.."
. packaging/release/tools.sh

# Absolute: compilers of dependencies run elsewhere.
target_dir=$(realpath -m "${CARGO_TARGET_DIR:-target}")

[ $# -gt 0 ] || set -- "$own"
need_build_tools "$@"
require_tools

# build ARCHITECTURE
build() {
    local target flags=(-C strip=symbols) variables=()
    target=$(machine "$1")-unknown-linux-musl
    if [ "$1" = amd64 ]; then
        # Where it may be anywhere in memory, a binary has half a megabyte of relocations, or packed next to nothing.
        flags+=(-C "link-arg=-Wl,-z,pack-relative-relocs")
    else
        # Linux on ARM64 has pages of 4, 16 or 64 KiB, and jemalloc runs with those that it was built for and smaller ones.
        # The compiler's own atomics need a function that only glibc has.
        variables=(JEMALLOC_SYS_WITH_LG_PAGE=16 "CFLAGS_${target//-/_}=-mno-outline-atomics")
    fi
    if [ "$1" != "$own" ]; then
        local name=${target//-/_}
        variables+=("CARGO_TARGET_${name^^}_LINKER=$(machine "$1")-linux-musl-gcc")
    fi
    if [ -n "${RUSTFLAGS:-}" ]; then
        local others
        read -ra others <<<"$RUSTFLAGS"
        flags=("${others[@]}" "${flags[@]}")
    fi
    # Not by RUSTFLAGS: a directory's name may have spaces.
    env "${variables[@]}" CARGO_ENCODED_RUSTFLAGS="$(IFS=$'\x1f' && echo "${flags[*]}")" \
        cargo build --locked --profile dist --target "$target" --target-dir "$target_dir" -p rs-registry
}

# check_allocator BINARY: a linker may leave out src/allocator_settings.c, and the program takes more memory then.
check_allocator() {
    local settings
    settings=$(_RJEM_MALLOC_CONF=stats_print:true "$1" --version 2>&1)
    if [[ $settings != *"opt.tcache_max: 8192"* ]]; then
        echo "$1 was linked without the allocator settings in src/allocator_settings.c" >&2
        return 1
    fi
}

for architecture in "$@"; do
    build "$architecture"
    binary=$target_dir/$(machine "$architecture")-unknown-linux-musl/dist/rs-registry
    [ "$architecture" != "$own" ] || check_allocator "$binary"
    echo "$binary: $(stat -c %s "$binary") bytes"
done
