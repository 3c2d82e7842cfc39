#!/bin/bash
# Measures the branch coverage of stored under this search alone. README.md describes the method.
# Writes build/coverage/report.txt, and each line with a branch that was not taken to build/coverage/missed.txt.
#
# usage: tests/differential/coverage.sh [--add] [ARGUMENT OF ./check ...]     (--add keeps the earlier counts)
set -euo pipefail
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
. "$top/tests/build.sh" # for the settings of ccache
cd "$top"
build=$top/build/coverage
prefix=$top/build/coverage-root

tests/needs.sh packages
tests/needs.sh install >/dev/null
# In a copy of the usual build, only the measured folders are compiled again. conclave-restore runs their import of etcd's files.
if [ "${1:-}" = --add ]; then
    shift
else
    rm -rf "$build"
    cp -a build/check-gcc "$build"
    rm "$build"/stored/{kv,watch,lease,auth,auth_store}/*.o "$build"/stored/kv/*/*.o
    gcc -c tests/differential/coverage_dump.c -o "$build/coverage_dump.o"
    make -s -C "$build" -j"$(nproc)" CFLAGS="-O0 -w -U_FORTIFY_SOURCE --coverage" LDFLAGS=coverage_dump.o stored/stored conclave-restore \
        >"$build.log" 2>&1 || { cat "$build.log" && false; }
fi
rm -rf "$prefix"
cp -a build/check-root "$prefix"
cp "$build/stored/stored" "$build/conclave-restore" "$prefix/libexec/conclave"

[ $# -gt 0 ] || set -- differential --seeds 4..12 --with episodes=long --with steps=200
status=0
CONCLAVE_PREFIX=$prefix CONCLAVE_LIBEXECDIR=$prefix/libexec/conclave ./check "$@" || status=$?
python3 -B -m tests.differential.coverage_report "$build"
exit $status
