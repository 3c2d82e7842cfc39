#!/bin/bash
# Prints the tables of docs/sizing.md#benchmarks, each below its command. Run it in the build directory of an idle machine.
# Progress and the time that each section took go to stderr. A section that fails does not stop the others.
#
# usage: [ROUNDS=3] [ROUND_SECONDS=10] bench/all.sh PREFIX ETCD OLD_PREFIX [SECTION | main | rest ...]
set -uo pipefail
here=$(dirname "${BASH_SOURCE[0]}")

# Each section with its approximate minutes on two cores.
main=(one-member:11 three-members:6 large-values:6 maintenance:2 kubernetes:5 proxy:2 one-client:6 fairness:10 builds:7)
rest=(more-fairness:11 lone:9 large-store:5 more-rows:9 more-one-client:15 redis:4 idle:2 failover:3 degradation:8 jobs:12 cold-reads:12 starts:5 console:2)

usage() {
    echo "usage: [ROUNDS=3] [ROUND_SECONDS=10] $0 PREFIX ETCD OLD_PREFIX [SECTION | main | rest ...]"
    echo "OLD_PREFIX is the previous release for 'builds' and 'lone', and a build without the console for 'console'."
    echo "main, with minutes: ${main[*]}"
    echo "rest: ${rest[*]}"
    exit 2
} >&2

[ $# -ge 3 ] || usage
new=$1 etcd=$2 old=$3
shift 3
both=(--conclave "$new" --etcd "$etcd")
rounds=(--rounds "${ROUNDS:-3}")
timed=("${rounds[@]}" --seconds "${ROUND_SECONDS:-10}")
floods=(--flood puts large-puts lists txns watch-fan-out logins grants)
plain=(--count-keys 0 --no-h2load --settle 1)

measure() {
    printf '\n    bench/%s\n\n' "$*"
    "$here/$1" "${@:2}" || failed=1
}

compare() { measure run.py "${both[@]}" "${plain[@]}" "${timed[@]}" "$@"; }

section() {
    local members two=(--server "new=$new/bin/conclave" --server "old=$old/bin/conclave" "${plain[@]}" --paired "${rounds[@]}"
        --seconds "${ROUND_SECONDS:-3}" --memory-puts 0)
    case $1 in
    one-member)
        compare --members 1 --rates 2000 \
            --only put:100x1,put:100x10,txn:100x10,get:100x10,range:10x2,lease-grant:100x10,lease-keepalive:100x10,watch-fanout:1x1,watch-idle
        ;;
    three-members) compare --members 3 --rates 2000 --memory-puts 0 --only put:100x1,put:100x10,txn:100x10,get:100x10 ;;
    large-values)
        compare --members 1 --keys 10000 --value-size 6000 --random-values --memory-puts 0 --only txn:100x1,get:100x1
        compare --members 1 --keys 200 --value-size 1000000 --memory-puts 0 --only put:100x1,get:1x1,get:100x1
        ;;
    maintenance) measure maintenance.py "${both[@]}" "${timed[@]}" ;;
    kubernetes)
        measure kubernetes.py --server "Conclave=$new/bin/conclave" --server "etcd=$etcd" "${rounds[@]}" --members 1 --only update --quiet 3
        ;;
    proxy) measure gateway.py "${both[@]}" "${timed[@]}" --only proxy --gets ;;
    one-client) measure single.py "${both[@]}" "${timed[@]}" --only one_client --tls no --request put --request get ;;
    builds)
        measure run.py "${two[@]}" --members 1 --only \
            put,txn:100x10,get,get-serializable:100x10,range:10x2,lease-grant:100x10,lease-keepalive:100x10,watch-fanout:1x1
        measure run.py "${two[@]}" --members 3 --only put:1x1,txn:100x10,get:1x1,get:100x10,lease-keepalive:100x10
        ;;
    large-store) compare --members 1 --keys 1000000 --random-values --shuffle --only put:100x10,txn:100x10,get:100x10 ;;
    more-rows)
        for members in 1 3; do compare --members $members --memory-puts 0 --only get:100x1,get-serializable:100x10; done
        compare --members 3 --memory-puts 0 --only range:10x2,lease-grant:100x10,lease-keepalive:100x10,watch-fanout:1x1
        ;;
    more-one-client)
        measure single.py "${both[@]}" "${timed[@]}" --only one_client --tls no --request txn --request 'serializable get' --request keep-alive
        measure single.py "${both[@]}" "${timed[@]}" --only one_client --tls yes --request put --request get
        ;;
    fairness) measure fairness.py "${both[@]}" "${timed[@]}" "${floods[@]}" --place single ;;
    more-fairness) measure fairness.py --conclave "$new" "${timed[@]}" "${floods[@]}" --place follower-leader proxy ;;
    lone)
        measure fairness.py --conclave "$new" --conclave "$old" "${timed[@]}" --lone put-1x1000 put-1x4000 large-put-1x32 --place leader
        ;;
    redis | idle) measure single.py "${both[@]}" "${timed[@]}" --only "$1" ;;
    failover) measure failover.py "${both[@]}" --rounds 5 ;;
    degradation) measure degradation.py "${both[@]}" ;;
    jobs) measure steady.py "${both[@]}" "${rounds[@]}" --scale 0.1 --settle 2 --lease-ttl 15 --seconds 3 ;;
    cold-reads) measure cold_reads.py "${both[@]}" "${timed[@]}" ;;
    starts) measure size.py "${both[@]}" "${rounds[@]}" --keys 1000000 ;;
    console) measure console.py --conclave "$new" --without "$old" ;;
    esac
}

[ $# -gt 0 ] || set -- main rest
wanted=() failed=0
for name in "$@"; do
    case $name in
    main) wanted+=("${main[@]%:*}") ;;
    rest) wanted+=("${rest[@]%:*}") ;;
    *)
        [[ " ${main[*]} ${rest[*]}" == *" $name:"* ]] || { echo "there is no section $name" >&2 && usage; }
        wanted+=("$name")
        ;;
    esac
done
for name in "${wanted[@]}"; do
    began=$SECONDS
    printf '\n## %s\n' "$name"
    section "$name"
    echo "section $name took $((SECONDS - began)) s" >&2
done
exit $failed
