#!/usr/bin/env bash
# Builds the programs with fargo, go-kit and Prometheus' discovery in $THERE/go.
set -euo pipefail

cd "$HERE/go"
mkdir -p "$THERE/go"

. ../../../harness/go.sh

"$go" build -buildvcs=false -o "$THERE/go/" ./fargo ./gokit ./prometheus
