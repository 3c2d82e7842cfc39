#!/bin/bash
# A lock with a fencing token: workers increment a counter in a storage that they share.
#
#     examples/fenced-lock.sh /tmp/counter    # in several terminals; pause one with Ctrl-Z, then resume it
#
# A holder that is paused or cut off loses the lock when its lease expires, and may carry on without
# knowing. So the storage must take part: each holder has a higher token than all before it, and the
# storage refuses a token below the highest that it has seen. Here a directory stands in for it.
#
# Guarantees: no increment is lost, whichever worker is killed or paused, and for however long. The
# lock of a dead worker is free after the TTL.
# Does not guarantee: mutual exclusion for anything that does not check the token.
set -euo pipefail
PATH=$PATH:$(dirname "$0")/../build/root/bin
[ $# = 1 ] || { echo "usage: $0 DIRECTORY" >&2; exit 2; }
export directory=$1
mkdir -p "$directory"
touch "$directory/token" "$directory/history"

# storage TOKEN read | storage TOKEN write VALUE
# Reads check the token too, or an earlier holder could write between our read and our write.
storage() (
    flock 9 || exit # the storage handles one request at a time
    highest=$(tail -n 1 "$directory/token")
    if [ "$1" -lt "${highest:-0}" ]; then
        echo "token $1: refused, the storage has seen $highest" >&2
        exit 1
    fi
    echo "$1" >>"$directory/token" || exit
    case $2 in
    read) tail -n 1 "$directory/history" ;;
    write) echo "$3" >>"$directory/history" ;;
    esac
) 9>"$directory/mutex"

increment() {
    local token=$ETCD_LOCK_REV value
    value=$(storage "$token" read) || return
    echo "token $token: read ${value:=0}"
    sleep 1 # the work
    storage "$token" write $((value + 1)) && echo "token $token: wrote $((value + 1))"
}

export -f storage increment
trap exit INT TERM
while true; do
    # lock would kill a worker that outlives its lease, but could not if the whole host were paused.
    conclavectl lock --stop-on-loss=false --ttl 5 /locks/counter -- bash -c increment || sleep 1
done
