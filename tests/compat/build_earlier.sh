#!/bin/bash
# Builds the server and conclavectl of an earlier commit of this repository, for tests of upgrades.
# The build is unoptimised to save time, and a prefix that already holds the commit is kept.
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
if command -v ccache >/dev/null; then cc="ccache gcc"; fi
mkdir -p "$prefix/src-$id"
cd "$prefix/src-$id"
git -C "$top" archive "$id" | tar -x
autoreconf -i
./configure -q CC="$cc" CFLAGS=-O0 --disable-dependency-tracking --prefix="$prefix"
make -s -j"$(nproc)" install bin_PROGRAMS="conclave conclavectl" noinst_PROGRAMS= noinst_LIBRARIES=
echo "$id" >"$prefix/commit"
