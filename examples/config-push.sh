#!/bin/bash
# Configuration push over the v2 API. Needs curl and jq.
#
#     examples/config-push.sh /tmp/app.conf cat /tmp/app.conf    # FILE, then the reload command
#     curl "${ETCDCTL_ENDPOINTS:-127.0.0.1:2379}/v2/keys/config/app" -XPUT --data-urlencode value='workers = 4'
#
# Guarantees: FILE always holds one complete published version, and never returns to an earlier one.
# It reaches the latest version after any outage or restart. The reload command runs after each
# change, and is repeated until it succeeds. While the key is absent or the cluster is unreachable,
# FILE stays as it is.
# Does not guarantee: that every intermediate version is applied, or that hosts switch together.
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 FILE COMMAND..." >&2; exit 2; }
file=$1
shift
url=${ETCDCTL_ENDPOINTS:-http://127.0.0.1:2379}/v2/keys/config/app
applied=
# curl gets the login on its standard input, because anybody can read a command line.
login=$(jq -nr 'env.ETCDCTL_USER // empty | "user = \(tojson)"')
curl() { command curl --config - "$@" <<<"$login"; }

while true; do
    # Without quorum=true, a member that lags could return an earlier version.
    response=$(curl --silent --show-error --max-time 5 "$url?quorum=true" \
        --write-out '\n%{http_code} %header{x-etcd-index}') || { sleep 1; continue; }
    body=${response%$'\n'*}
    read -r status index <<<"${response##*$'\n'}"
    # A directory has no value.
    if [ "$status" = 200 ] && version=$(jq -ce '.node | select(.value) | [.modifiedIndex, .value]' <<<"$body"); then
        if [ "$version" != "$applied" ]; then
            # shellcheck disable=SC2094 # The mode is set before there is content to protect.
            {
                [ ! -e "$file" ] || chmod --reference="$file" "$file.new"
                jq -j '.node.value' <<<"$body"
            } >"$file.new"
            sync "$file.new"
            mv "$file.new" "$file"
            "$@" || { echo "the reload command failed; retrying" >&2; sleep 1; continue; }
            applied=$version
        fi
    elif [ "$status" != 404 ] || [ -z "$index" ]; then # without an index, the server has no v2 API
        echo "cannot read $url: $body" >&2
        sleep 1
        continue
    fi
    # The wait starts right after the read, so no change falls between them. However it ends (an
    # event, a lost connection, an index that has left the history), the key is read again.
    curl --silent --fail --max-time 30 --output /dev/null "$url?wait=true&waitIndex=$((index + 1))" || sleep 1
done
