#!/bin/bash
# etcdctl with API 2 at work: keys, directories, waits, members, users and roles; and a little curl.
#
# etcdctl2.sh ENDPOINT
#
# Prints each command and what came of it, with nothing in it that differs between two clusters.
# Needs a server without data.
set -u
endpoint=$1
export ETCDCTL_API=2 ETCDCTL_ENDPOINTS=$endpoint

mask() {
    sed -E -e 's/\b[1-9a-f][0-9a-f]{10,15}\b/ID/g' -e 's,http://127.0.0.1:[0-9]+,URL,g' \
        -e 's/expiration":"[^"]*/expiration":"T/'
}

# run COMMAND... : the command, its output and status
run() {
    echo "\$ $*" | mask
    "$@" 2>&1 | mask
    echo "status ${PIPESTATUS[0]}"
}

# Its own timeouts of 2 and 5 s would assert a speed.
ctl() { run etcdctl --timeout 30s --total-timeout 60s "$@"; }

ctl set /a/b value
ctl get /a/b
ctl -o extended get /a/b
ctl -o json get /a/b
ctl get /absent
ctl get /a
ctl mk /a/b again
ctl mk /a/c new
ctl mk --in-order /queue one
ctl mk --in-order /queue two
ctl update /a/b changed
ctl update /absent changed
ctl set --swap-with-value changed /a/b swapped
ctl set --swap-with-value changed /a/b swapped
ctl set --swap-with-index 1 /a/b swapped
ctl set --ttl 600 /a/brief x
ctl mkdir /dir
ctl mkdir /dir
ctl mkdir --ttl 600 /brief
ctl setdir /dir
ctl updatedir --ttl 600 /dir
ctl set /dir/_hidden x
ctl ls --sort
ctl ls --recursive --sort -p /
ctl ls /absent
ctl rmdir /dir
ctl rm /dir/_hidden
ctl rmdir /dir
ctl rm /a
ctl rm --with-value nothing /a/b
ctl rm --with-value swapped /a/b
ctl rm --recursive /a
ctl rm /a
ctl watch --after-index 3 /a/b
ctl watch --after-index 3 --recursive /a
ctl cluster-health
ctl member list
ctl member add bad URL
ctl member remove 1234

run curl -sL "$endpoint/v2/keys/message" -XPUT -d value="Hello world"
run curl -sL "$endpoint/v2/keys//message/"
run curl -sL "$endpoint/v2/keys/message" -XPUT --data-urlencode "value@$0" -o /dev/null -w '%{http_code} %{size_upload}\n'
run curl -sI "$endpoint/v2/keys/message" -o /dev/null -w '%{http_code} %{content_type}\n'
run curl -sL "$endpoint/v2/keys/file" -XPUT -F value=form
run curl -sL "$endpoint/v2/keys/message?wait=true&waitIndex=4" -o /dev/null -w '%{http_code}\n'

ctl role add reader
ctl role add reader
ctl role grant reader --path '/public/*' --read
ctl role grant reader --path '/own/*' --readwrite
ctl role revoke reader --path '/own/*' --read
ctl role get reader
ctl role list
ctl user add root:secret
ctl user add ann:hers
ctl user grant ann --roles reader
ctl user get ann
ctl user list
ctl set /public/x 1
ctl auth enable
ctl user list
ctl -u root:secret role revoke guest --path '/*' --readwrite
ctl get /public/x
ctl -u ann:hers get /public/x
ctl -u ann:hers set /public/x 2
ctl -u ann:hers set /own/x 2
ctl -u ann:wrong get /public/x
ctl -u root:secret user remove ann
ctl -u root:secret auth disable
ctl role remove reader
ctl get /own/x
