#!/bin/bash
# Prints the benchmarks of docs/sizing.md. Run it in the build directory of an idle machine.
#
# usage: bench/all.sh PREFIX ETCD
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 PREFIX ETCD" >&2 && exit 2; }

compare() {
    "$(dirname "${BASH_SOURCE[0]}")/run.py" --conclave "$1" --etcd "$2" --settle 1 \
        --count-keys 0 --memory-puts 0 --no-h2load "${@:3}"
}

compare "$@" --members 1 --only put:1x1,put:100x10,get:1x1,get:100x10,range:10x2,watch-fanout:1x1
compare "$@" --members 3 --only put:100x10
