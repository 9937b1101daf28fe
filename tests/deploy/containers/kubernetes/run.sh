#!/usr/bin/env bash
# Runs the procedures of the manual's Kubernetes pages on three real kubelets. Needs root, cgroup v1, micromamba, a JDK and Maven.
#
# Usage: tests/deploy/containers/kubernetes/run.sh [--binary FILE] [SCENARIO...]
#   --binary  Put this server into the image. By default, deploy/build.sh builds the static binary.
set -euo pipefail
cd "$(dirname "$0")/../../../.."
here=tests/deploy/containers/kubernetes

# The later scripts share their files through this directory.
export CONTAINERS_DIR=$PWD/target/kubernetes
PREVIOUS_RELEASE=$(<tests/upgrade/previous-release)
export PREVIOUS_RELEASE

if [ "${1:-}" = --binary ]; then
    binary=$(realpath "$2")
    shift 2
else
    INSTALL_TOOLS=1 deploy/build.sh
    binary=$PWD/target/$(uname -m)-unknown-linux-musl/dist/rs-registry
fi
rm -rf --one-file-system "$CONTAINERS_DIR"
install -D "$binary" "$CONTAINERS_DIR/bin/rs-registry"

tests/upgrade/run.sh --print-binary >/dev/null
tests/system/clients/build.sh spring
$here/cluster.sh --install
tests/deploy/containers/engine.sh $here/images.sh
$here/cluster.sh $here/scenarios.sh "$@"
