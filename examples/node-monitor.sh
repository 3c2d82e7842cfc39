#!/bin/bash
# Node monitoring by heartbeats over the v2 API. Needs curl and jq.
#
#     examples/node-monitor.sh report web1    # on each node
#     examples/node-monitor.sh watch          # prints "web1 up" and "web1 down"
#
# A node is a directory with a heartbeat key that expires. The directory stays until you delete it.
#
# Guarantees: a node that stops reporting is shown as down after the TTL, also if that happened while
# no monitor was running, and as up when it reports again. A monitor that cannot reach the cluster
# reports that, and no change of any node.
# Does not guarantee: that a node shown as down has stopped. It may be cut off, or the cluster may
# have been unavailable for the TTL. A state that is shorter than one read can go unreported.
set -euo pipefail
url=${ETCDCTL_ENDPOINTS:-http://127.0.0.1:2379}/v2/keys/nodes
ttl=5
# curl gets the login on its standard input, because anybody can read a command line.
login=$(jq -nr 'env.ETCDCTL_USER // empty | "user = \(tojson)"')
curl() { command curl --config - "$@" <<<"$login"; }

report() {
    local put=(curl --silent --fail --max-time 2 --output /dev/null -XPUT "$url/$1/heartbeat" -d "ttl=$ttl")
    while true; do
        # A refresh wakes no watcher. It fails if the key has expired.
        "${put[@]}" -d refresh=true -d prevExist=true ||
            "${put[@]}" --show-error -d value=alive || true
        sleep 1
    done
}

watch() {
    local response status index states shown=
    while true; do
        response=$(curl --silent --show-error --max-time 5 "$url?recursive=true&quorum=true" \
            --write-out '\n%{http_code} %header{x-etcd-index}') || { sleep 1; continue; }
        read -r status index <<<"${response##*$'\n'}"
        if [[ ! $status =~ ^(200|404)$ || -z $index ]]; then # without an index, the server has no v2 API
            echo "cannot read $url: $response" >&2
            sleep 1
            continue
        fi
        states=$(jq -r '.node.nodes[]? | (.key | ltrimstr("/nodes/")) + if .nodes then " up" else " down" end' \
            <<<"${response%$'\n'*}" | sort)
        comm -13 <(echo "$shown") <(echo "$states") | sed '/^$/d'
        shown=$states
        # States come from reads alone, so a wait that fails loses nothing.
        curl --silent --fail --max-time 30 --output /dev/null \
            "$url?recursive=true&wait=true&waitIndex=$((index + 1))" || sleep 1
    done
}

if [[ $# = 2 && $1 = report && $2 =~ ^[[:alnum:]][[:alnum:]._-]*$ ]]; then
    report "$2"
elif [[ $* = watch ]]; then
    watch
else
    echo "usage: $0 report HOSTNAME | watch" >&2
    exit 2
fi
