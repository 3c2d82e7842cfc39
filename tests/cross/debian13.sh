#!/bin/bash
# Tests a copy of this checkout in a minimal Debian 13, which mmdebstrap makes below build/debian13 from this machine's
# Debian sources. ./run and ./check install there what they need, as on a new machine. Needs root. Run by hand.
#
# usage: tests/cross/debian13.sh [run] [quick] [hosts]      default: all three
#        tests/cross/debian13.sh sh COMMAND                 runs the command in the copy
set -euo pipefail
top=$(cd "$(dirname "$0")/../.." && pwd)
# shellcheck source=tests/build.sh
. "$top/tests/build.sh"
work=$top/build/debian13
root=$work/root

make_root() {
    local release source sources=()
    release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    install_packages hosts
    for source in /etc/apt/sources.list /etc/apt/sources.list.d/debian.*; do
        [ -s "$source" ] || continue
        sources+=("$work/${source##*/}")
        sed "s/\b$release\b/trixie/g" "$source" >"${sources[-1]}"
    done
    apt-config dump | grep -i '^Acquire::' | grep -v IndexTargets >"$work/apt.conf"
    rm -rf "$root.partial"
    unshare --mount mmdebstrap --variant=apt --include=ccache,git,iproute2,mount --aptopt="$work/apt.conf" \
        --dpkgopt=force-unsafe-io trixie "$root.partial" "${sources[@]}"
    mv "$root.partial" "$root"
}

# Writes only the files that have changed, so that the builds in the copy are incremental.
copy_checkout() {
    local copy=$root/conclave
    local from_top=(env "GIT_INDEX_FILE=$copy/.git/top-index" git "--git-dir=$copy/.git" "--work-tree=$top")
    git init -q "$copy"
    "${from_top[@]}" add -A "$top"
    git -C "$copy" read-tree -u --reset "$("${from_top[@]}" write-tree)"
}

# inside COMMAND : with pivot_root, because the hosts' units need user namespaces, which chroot rules out
inside() {
    cp /etc/hosts /etc/resolv.conf "$root/etc"
    # shellcheck disable=SC2016
    unshare --mount --pid --kill-child bash -ec '
        mount --bind "$1" "$1"; cd "$1"
        mount -t proc proc proc; mount --rbind /sys sys; mount --rbind /dev dev
        pivot_root . mnt; umount -l /mnt; cd /conclave
        env -i HOME=/root LANG=C.UTF-8 PATH=/usr/sbin:/usr/bin bash -ec "$2"; exit' bash "$root" "$1"
}

# The member runs in a network namespace, where its ports are free.
serves() {
    ip link set lo up
    ./run --data-dir "$(mktemp -d)/data" &
    timeout 120 sh -c 'until build/root/bin/conclavectl put greeting hello; do sleep 1; done'
    build/root/bin/conclavectl get greeting | grep -x hello
    kill $!
    wait $! || [ $? -eq 143 ]
}

run() { inside "$(declare -f serves); export -f serves; ./run --version; unshare --net bash -ec serves"; }

quick() { inside './check quick; tests/cross/gcc14_folds.py build/check-gcc'; }

hosts() { inside './check hosts/managed hosts/lintian'; }

[ "$(id -u)" -eq 0 ] || { echo "$0 needs root" >&2 && exit 1; }
[ $# -gt 0 ] || set -- run quick hosts
[ "$1" = sh ] || for part; do
    case $part in run | quick | hosts) ;; *) sed -n '2,/^[^#]/s/^# \?//p' "$0" >&2 && exit 2 ;; esac
done
mkdir -p "$work"
[ -d "$root" ] || make_root
copy_checkout
if [ "$1" = sh ]; then
    inside "${*:2}"
else
    for part; do "$part"; done
    echo "passed on Debian 13: $*"
fi
