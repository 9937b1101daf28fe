#!/usr/bin/env bash
# Builds the image on a real Docker engine, and runs the manual's Docker and Compose commands. Needs root.
#
# Usage: tests/deploy/containers/run.sh [--whole-dockerfile] [SCENARIO...]
#   --whole-dockerfile      Compile the static binary in Docker, as users do. This downloads packages, and takes as long
#                           as a release build. By default the image gets a debug build of the same context.
#   CONTAINERS_DOCKER_HOST  Use this disposable engine, such as unix:///var/run/docker.sock, instead of a private one.
set -euo pipefail
cd "$(dirname "$0")/../../.."
here=tests/deploy/containers

# The later scripts share their files through this directory.
CONTAINERS_DIR=$PWD/target/containers
export CONTAINERS_DIR
rm -rf --one-file-system "$CONTAINERS_DIR"
mkdir -p "$CONTAINERS_DIR"

$here/engine.sh $here/context.sh export
if [ "${1:-}" = --whole-dockerfile ]; then
    shift
    $here/engine.sh --host-network $here/image.sh whole
else
    $here/context.sh compile
    $here/engine.sh $here/image.sh prebuilt
fi
if [ $# -eq 0 ] || [[ " $* " == *" killed_spring_service "* ]]; then
    tests/system/clients/build.sh spring
fi
$here/engine.sh $here/scenarios.sh "$@"
