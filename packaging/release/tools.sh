# shellcheck shell=bash
# Checks for the tools that the build and release scripts need. A script calls the need_* functions, and then
# require_tools, which installs what is missing only if INSTALL_TOOLS=1.

missing_packages=() missing_architectures=() missing_targets=()

case $(uname -m) in
    x86_64) own=amd64 ;;
    aarch64) own=arm64 ;;
    *) echo "unsupported CPU $(uname -m): use cargo build --profile dist -p rs-registry" >&2; exit 1 ;;
esac

# machine ARCHITECTURE: prints the name that compilers and QEMU use for a Debian architecture.
machine() {
    case $1 in
        amd64) echo x86_64 ;;
        arm64) echo aarch64 ;;
        *) echo "unknown architecture \"$1\": expected amd64 or arm64" >&2; return 1 ;;
    esac
}

# need_command COMMAND PACKAGE
need_command() {
    command -v "$1" >/dev/null || [[ " ${missing_packages[*]} " == *" $2 "* ]] || missing_packages+=("$2")
}

# Installs the toolchain of rust-toolchain.toml if it is missing, which rustup will stop doing implicitly.
install_toolchain() {
    if ! command -v rustup >/dev/null; then
        echo "rustup not found: install it from https://rustup.rs" >&2
        exit 1
    fi
    # Before 1.28, the first command installs it, and the second one requires a toolchain name.
    RUSTUP_AUTO_INSTALL=0 rustup show active-toolchain >/dev/null 2>&1 || rustup toolchain install --no-self-update >&2
}

# need_build_tools ARCHITECTURE...
need_build_tools() {
    local architecture cpu targets
    install_toolchain
    targets=$(rustup target list --installed)
    # jemalloc and ring contain C code.
    need_command make make
    need_command musl-gcc musl-tools
    for architecture in "$@"; do
        cpu=$(machine "$architecture")
        grep -qx "$cpu-unknown-linux-musl" <<<"$targets" || missing_targets+=("$cpu-unknown-linux-musl")
        if [ "$architecture" != "$own" ] && ! command -v "$cpu-linux-musl-gcc" >/dev/null; then
            missing_architectures+=("$architecture")
            missing_packages+=("musl-dev:$architecture")
        fi
    done
}

# need_test_tools ARCHITECTURE...: the tools of tests/deploy/install/release.sh.
need_test_tools() {
    local architecture cpu
    need_command python3 python3
    need_command lintian lintian
    for architecture in "$@"; do
        cpu=$(machine "$architecture")
        [ "$architecture" = "$own" ] || need_command "qemu-$cpu-static" qemu-user-static
    done
}

require_tools() {
    local commands=() command architecture sudo=''
    [ "$(id -u)" -eq 0 ] || sudo='sudo '
    for architecture in "${missing_architectures[@]}"; do
        commands+=("${sudo}dpkg --add-architecture $architecture")
    done
    if [ "${#missing_packages[@]}" -gt 0 ]; then
        commands+=("${sudo}apt-get update -q")
        commands+=("${sudo}env DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends ${missing_packages[*]}")
    fi
    [ "${#missing_targets[@]}" -eq 0 ] || commands+=("rustup target add ${missing_targets[*]}")
    [ "${#commands[@]}" -gt 0 ] || return 0

    if [ "${INSTALL_TOOLS:-}" != 1 ]; then
        echo "required tools are missing. Set INSTALL_TOOLS=1 to install them, or run (on Debian):" >&2
        printf '  %s\n' "${commands[@]}" >&2
        exit 1
    fi
    for command in "${commands[@]}"; do
        echo "+ $command" >&2
        $command >&2
    done
}
