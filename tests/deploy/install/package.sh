#!/usr/bin/env bash
# Packages the workspace, installs the server from the packages alone, and runs a three-node cluster with it.
set -euo pipefail
cd "$(dirname "$0")/../../.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
version=$(cargo pkgid -p rs-registry | sed 's/.*[@#]//')
work=$(mktemp -d)
dev=
cleanup() {
    [ -z "$dev" ] || kill "$dev"
    wait
    rm -rf "$work"
}
trap cleanup EXIT

# Also compiles each package on its own.
cargo package --locked --allow-dirty --package=rs-registry{,-api,-core,-support,-client-cli}

# The sibling crates are not on crates.io, so the unpacked packages stand in for them.
patches=()
for name in rs-registry rs-registry-{api,core,support,client-cli}; do
    tar -xzf "$target/package/$name-$version.crate" -C "$work" --touch
    [ "$name" = rs-registry ] || patches+=(--config "patch.crates-io.$name.path='$work/$name-$version'")
done
test_files=$(find "$work" -name tests -o -name fixtures -o -name tests.rs)
[ -z "$test_files" ] || { printf 'the packages contain test files:\n%s\n' "$test_files" >&2; exit 1; }

# Records the patches in the packaged lock file, so that --locked keeps every other version.
cargo metadata --format-version 1 --manifest-path "$work/rs-registry-$version/Cargo.toml" "${patches[@]}" >/dev/null
cargo install --quiet --debug --locked --root "$work/installed" --path "$work/rs-registry-$version" \
    --target-dir "$target" "${patches[@]}"

export PATH=$work/installed/bin:$PATH
export RS_REGISTRY_THREADS=${TEST_WORKERS:-4}
rs-registry dev --ephemeral --http-port 28761 --peer-port 29761 >"$work/dev.log" 2>&1 &
dev=$!
rs-registry cluster wait-healthy --urls http://127.0.0.1:28761 --member 1 --member 2 --member 3 || {
    cat "$work/dev.log" >&2
    exit 1
}
curl -fsS http://127.0.0.1:28762/eureka/apps/ORDERS -H 'Content-Type: application/json' \
    -d '{"instance": {"instanceId": "orders-1", "app": "ORDERS", "hostName": "orders-1", "ipAddr": "10.0.0.8", "port": 8080, "dataCenterInfo": {"name": "MyOwn"}}}'
curl -fsS 'http://127.0.0.1:28763/eureka/apps/ORDERS/orders-1?consistency=linearizable' >/dev/null
echo "package: the installed binary runs a three-node cluster"
