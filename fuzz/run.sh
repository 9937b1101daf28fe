#!/usr/bin/env bash
# Fuzzes the parsers of untrusted input, guided by coverage: fuzz/run.sh [TARGET [SECONDS]], by default every target
# for 60 s. It starts from the corpus of tests/quick/fuzz and collects new inputs in target/fuzz. An input that causes a
# failure is saved in target/fuzz/found; move it to tests/quick/fuzz/corpus once the error is fixed.
set -euo pipefail
cd "$(dirname "$0")/.."

version=0.13.1
tools="$PWD/target/tools"
[ -x "$tools/bin/cargo-fuzz" ] || cargo install --quiet --locked --version "$version" --root "$tools" cargo-fuzz
cargo test --quiet --test fuzz -- --ignored write_seeds

# Lets the pinned stable compiler accept the unstable flags of the sanitizers.
export RUSTC_BOOTSTRAP=1
targets=(register_json register_xml batch path_query header gzip)
[ $# -eq 0 ] || targets=("$1")
for target in "${targets[@]}"; do
    inputs="target/fuzz/inputs/$target"
    mkdir -p "$inputs" "target/fuzz/found/$target"
    "$tools/bin/cargo-fuzz" run --target-dir target/fuzz/build "$target" \
        "$inputs" "target/fuzz/seeds/$target" -- \
        -dict=fuzz/words.dict -max_len=16384 -timeout=10 -rss_limit_mb=1024 \
        -artifact_prefix="target/fuzz/found/$target/" -max_total_time="${2:-60}" -print_final_stats=1
done
