#!/bin/bash
# Builds the server and conclavectl of an earlier commit of this repository, for tests of upgrades.
# To save time, the build has no optimization, warnings or hardening. A prefix that already holds the commit is kept.
#
# usage: tests/compat/build_earlier.sh COMMIT PREFIX
set -euo pipefail
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
commit=${1:?usage: build_earlier.sh COMMIT PREFIX}
prefix=$(realpath -m "${2:?usage: build_earlier.sh COMMIT PREFIX}")

if ! id=$(git -C "$top" rev-parse --quiet --verify "$commit^{commit}"); then
    echo "this copy of the sources lacks commit $commit; use a git clone with the full history" >&2
    exit 1
fi
[ "$(cat "$prefix/commit" 2>/dev/null)" != "$id" ] || [ ! -x "$prefix/bin/conclavectl" ] || exit 0

cc=gcc
if command -v ccache >/dev/null; then cc="ccache gcc -MD"; fi # With -MD, a miss runs the preprocessor only once.
export CCACHE_DEPEND=1
mkdir -p "$prefix/src-$id"
cd "$prefix/src-$id"
git -C "$top" archive "$id" | tar -x
autoreconf -i
./configure -q CC="$cc" CFLAGS=-O0 --disable-dependency-tracking --prefix="$prefix"
make -s -j"$(nproc)" install bin_PROGRAMS="conclave conclavectl" noinst_PROGRAMS= noinst_LIBRARIES= \
    AM_CFLAGS="-std=gnu17 -fPIE -pipe" STRICT_CFLAGS=
echo "$id" >"$prefix/commit"
