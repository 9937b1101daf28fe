#!/usr/bin/env bash
# Runs the simulation, optimized and deterministic: a seed gives the same run to the millisecond.
# SEED=7 runs one seed and prints everything that happens; SIM_SEEDS=1000 runs this many seeds and SIM_HOURS=100 this
# many simulated hours, on all processors. FAULTS=usual,empty_disk chooses the faults, which tests/sim/fault_kinds.rs lists.
# SIM_FIRST_SEED=K starts at seed K instead of 1. With --no-run it is only built.
set -euo pipefail
cd "$(dirname "$0")/../.."
TEST_FEATURES=injected-bugs
. tests/harness/suite.sh

# Only with tokio_unstable can a seed determine the order in which Tokio wakes tasks. Releases are built without it and
# without the injected bugs.
# RUSTFLAGS would override the flags in Cargo's configuration.
[ -z "${RUSTFLAGS+set}" ] || export RUSTFLAGS="$RUSTFLAGS --cfg tokio_unstable"
export SIM_SEEDS="${SIM_SEEDS:-100}"
# The target directory is shared with the other suites, so that dependencies are compiled once.
build=("${optimized_build[@]}" --test sim)
[ "$test_profile" != dev ] || build+=("${seeded_scheduler[@]}")
[ "${1:-}" != --no-run ] || exec cargo test "${build[@]}" --no-run
[ -z "${SEED:-}" ] || set -- invariants_hold_under_faults "$@"
run_tests "" "${build[@]}" -- --nocapture "$@"
