#!/bin/bash
# Cross-builds for arm64 on an amd64 host with Debian 12, and smoke-tests the result under qemu-user. Run by hand.
# The compiler, qemu and the arm64 libraries are only extracted below build/arm64; nothing is installed.
# The test also needs a native build, in $CONCLAVE_PREFIX or build/check-root.
#
# usage: tests/cross/arm64.sh [fetch] [build] [test]        default: all three
set -euo pipefail
top=$(cd "$(dirname "$0")/../.." && pwd)
# shellcheck source=tests/build.sh
. "$top/tests/build.sh"
work=$top/build/arm64
sysroot=$work/sysroot tools=$work/tools prefix=$work/root
qemu=("$tools/usr/bin/qemu-aarch64-static" -L "$sysroot")

# extract ARCHITECTURE DIRECTORY PACKAGE... : with their dependencies, from this machine's Debian sources
extract() {
    local architecture=$1 directory=$2 state=$work/apt-$1 deb link
    local apt=(apt-get -qq -o "APT::Architecture=$architecture" -o "APT::Architectures=$architecture"
        -o "Dir::State=$state" -o "Dir::State::status=$state/status" -o "Dir::Cache=$state"
        -o "Dir::Etc::SourceParts=$state/sources" -o "APT::Sandbox::User=$(id -un)")
    shift 2
    mkdir -p "$state"/{lists,archives}/partial "$state/sources" "$directory"
    cp /etc/apt/sources.list.d/debian.* "$state/sources" 2>/dev/null || true
    touch "$state/status"
    "${apt[@]}" update
    "${apt[@]}" install -y --download-only --no-install-recommends "$@"
    for deb in "$state"/archives/*.deb; do
        dpkg-deb -x "$deb" "$directory"
    done
    find "$directory" -type l -lname '/*' | while read -r link; do
        ln -sfn "$directory$(readlink "$link")" "$link"
    done
}

fetch() {
    local libraries
    mapfile -t libraries < <(awk '$1 == "build" && $2 ~ /-dev$/ { print $2 }' "$top/packages.txt")
    extract arm64 "$sysroot" "${libraries[@]}"
    extract amd64 "$tools" gcc-aarch64-linux-gnu qemu-user-static
}

build() (
    export PATH=$PATH:$tools/usr/bin LD_LIBRARY_PATH=$tools/usr/lib/x86_64-linux-gnu
    export PKG_CONFIG_SYSROOT_DIR=$sysroot PKG_CONFIG_LIBDIR=$sysroot/usr/lib/aarch64-linux-gnu/pkgconfig:$sysroot/usr/share/pkgconfig
    configure_in "$work/objects" "aarch64-linux-gnu-gcc --sysroot=$sysroot" -O1 --host=aarch64-linux-gnu \
        --enable-werror --prefix="$prefix" \
        LDFLAGS="-Wl,-rpath-link,$sysroot/usr/lib/aarch64-linux-gnu:$sysroot/lib/aarch64-linux-gnu"
    make -s -C "$work/objects" -j"${JOBS:-$(nproc)}" install EMULATOR="${qemu[*]}"
)

# Native launchers stand in for the programs, so that the kernel needs no binfmt_misc entry. Scripts would not do:
# under qemu, fexecve() hands the interpreter a descriptor that is already closed.
smoke_test() {
    local program launcher
    for program in "$prefix"/{bin,libexec/conclave}/*; do
        launcher=$work/emulated${program#"$prefix"}
        mkdir -p "$(dirname "$launcher")"
        cc -o "$launcher" -DCOMMAND="$(printf '"%s",' "${qemu[@]}" "$program")" \
            -DLIBEXECDIR="\"$work/emulated/libexec/conclave\"" "$top/tests/cross/launcher.c"
    done
    CONCLAVE_PREFIX=${CONCLAVE_PREFIX:-$top/build/check-root} PYTHONPATH=$top \
        /usr/bin/python3 -B -m tests.cross.smoke "$work/emulated"
}

[ $# -gt 0 ] || set -- fetch build test
for step; do
    case $step in
    fetch | build) "$step" ;;
    test) smoke_test ;;
    *) echo "usage: $0 [fetch] [build] [test]" >&2 && exit 2 ;;
    esac
done
