#!/bin/bash
# Prints the tables of docs/benchmarks.md, each below its command, in about 30 minutes. Run it in the build directory
# of an idle machine.
#
# usage: bench/all.sh PREFIX ETCD PREFIX_WITHOUT_CONSOLE
set -euo pipefail
[ $# -eq 3 ] || {
    echo "usage: $0 PREFIX ETCD PREFIX_WITHOUT_CONSOLE" >&2
    exit 2
}
here=$(dirname "${BASH_SOURCE[0]}")
both=(--conclave "$1" --etcd "$2")
plain=(--count-keys 0 --no-h2load --settle 1)

measure() {
    printf '\n    bench/%s\n' "$*"
    "$here/$1" "${@:2}"
}

measure console.py --conclave "$1" --without "$3"
measure run.py "${both[@]}" "${plain[@]}" --rounds 2 --seconds 1
measure run.py "${both[@]}" "${plain[@]}" --members 1 --rounds 1 --seconds 2 --keys 1000000 --random-values --shuffle \
    --only put --only get --only txn
measure run.py "${both[@]}" "${plain[@]}" --members 1 --rounds 1 --seconds 2 --keys 200 --value-size 1000000 \
    --memory-puts 100 --only put --only get
measure single.py "${both[@]}" --rounds 5
measure failover.py "${both[@]}" --rounds 5
measure degradation.py "${both[@]}"
measure steady.py "${both[@]}" --scale 0.1 --settle 2 --lease-ttl 15 --seconds 3
measure size.py "${both[@]}" --keys 1000000
measure kubernetes.py --server "Conclave=$1/bin/conclave" --server "etcd=$2" --members 1 --rounds 1 --quiet 3
measure gateway.py "${both[@]}" --only proxy --gets --rounds 1 --seconds 1
