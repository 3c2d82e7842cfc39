#!/bin/bash
# Fuzzes one target with clang's libFuzzer and sanitizers, until the time is over or something is found.
#
# usage: tests/fuzz/long.sh TARGET [SECONDS [OPTION...]]   (default: 600; the options are libFuzzer's)
#
# What it learns stays in build/fuzz/corpus/TARGET for the next time, what it finds in
# build/fuzz/found/TARGET. `build/fuzz/tests/fuzz/fuzz TARGET FILE` runs a found file again.
set -euo pipefail
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
. "$top/tests/build.sh"
dir=$top/build/fuzz
target=${1:-} seconds=${2:-600}
shift $(($# < 2 ? $# : 2))

mkdir -p "$dir"
install_packages build test clang
configure_in "$dir" "$(compiler clang)" "-O1 -g -fsanitize=fuzzer-no-link" --enable-asan --enable-ubsan
make -s -C "$dir" -j"$(nproc)" tests/fuzz/fuzz tests/fuzz/fuzz_long
mkdir -p "$dir/corpus/$target" "$dir/found/$target"
"$dir/tests/fuzz/fuzz" --corpus "$target" "$dir/corpus/$target" # says which targets there are
FUZZ_TARGET=$target exec "$dir/tests/fuzz/fuzz_long" -max_total_time="$seconds" -max_len=65536 \
    -timeout=10 -rss_limit_mb=1024 -artifact_prefix="$dir/found/$target/" "$@" "$dir/corpus/$target"
