#!/bin/bash
# Makes one thing that tests need, below build/. The runner calls it; see lib/runner/needs.py.
# Status 77 means that this machine cannot have it, and the last line says why.
#
# usage: tests/needs.sh NEED [ARGUMENT ...]
set -euo pipefail
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
. "$top/tests/build.sh"
cd "$top"
export PATH=$PATH:/usr/sbin:/sbin

decline() {
    echo "$*"
    exit 77
}

need_root() { become_root "the tests on booted hosts"; }

# Also generates configure, so that no build or linter meets it half written.
need_packages() {
    local kind kinds=()
    for kind in "$@"; do
        [ "$kind" = npm ] && command -v npm >/dev/null || kinds+=("$kind")
    done
    install_packages "${kinds[@]}"
    generate_configure >build/autoreconf.log 2>&1 || { cat build/autoreconf.log && false; }
}

# make_in DIR TARGET... : The targets all and install start another make, so nothing may be built next to them.
# The many unit programs are linked by the quicker linker if there is one.
make_in() {
    local dir=$1 target programs=() wholes=() linker=
    shift
    if command -v ld.gold >/dev/null; then linker=-fuse-ld=gold; fi
    for target in "$@"; do
        case $target in all | install*) wholes+=("$target") ;; *) programs+=("$target") ;; esac
    done
    for target in built-sources "${wholes[@]}" "${programs[*]}"; do
        # shellcheck disable=SC2086
        [ -z "$target" ] || make -s -C "$dir" -j"$(nproc)" UNIT_LINKER=$linker $target
    done
}

# -g1 is enough for stack traces to name lines.
need_gcc() { # TARGET...
    configure_in "$top/build/check-gcc" "$(compiler gcc)" "-O2 -g1" --enable-werror --prefix="$top/build/check-root"
    make_in build/check-gcc "$@"
}

need_install() { need_gcc install; }

# With the shared runtime, most calls of a function would first look up its thread-local variables.
need_asan() { # TARGET...
    configure_in "$top/build/check-asan" "$(compiler gcc)" "-Og -g1" --enable-werror --enable-asan --enable-ubsan \
        --prefix="$top/build/check-asan-root" LDFLAGS="-static-libasan -static-libubsan"
    make_in build/check-asan "$@"
}

# Nothing of these builds is run. clang's warnings do not depend on its optimizer, but gcc's do.
need_warnings() { # COMPILER LEVEL
    configure_in "$top/build/check-$1$2" "$(compiler "$1")" "$2" --enable-werror
    COLD='' make_in "build/check-$1$2" all check-programs
}

need_libfuzzer() { # TARGET...
    configure_in "$top/build/check-libfuzzer" "$(compiler clang)" "-O1 -g1 -fsanitize=fuzzer-no-link" --enable-asan --enable-ubsan
    make_in build/check-libfuzzer "$@"
}

need_released() { # VERSION...
    local version commit
    for version in "$@"; do
        commit=$(commit_of "$version")
        git cat-file -e "$commit^{commit}" 2>/dev/null || decline "this copy of the sources lacks the commit $commit"
    done
    for version in "$@"; do
        tests/compat/build_earlier.sh "$(commit_of "$version")" "build/released/$version"
    done
}

# The npm packages of these folders of tests/, at the versions of their package-lock.json
need_node() { # FOLDER...
    local folder
    for folder in "$@"; do
        ! cmp -s "tests/$folder/package-lock.json" "build/$folder/installed" || continue
        mkdir -p "build/$folder"
        cp "tests/$folder"/package*.json "build/$folder"
        (cd "build/$folder" && npm ci --ignore-scripts --no-audit --no-fund)
        cp "tests/$folder/package-lock.json" "build/$folder/installed"
    done
}

need_debs() { /usr/bin/python3 -B -m tests.hosts.packages; }

# from_conda_forge DIRECTORY PACKAGE... : for programs that Debian lacks
from_conda_forge() {
    local dir=$1
    shift
    [ "$(cat "$dir/installed" 2>/dev/null)" != "$*" ] || return 0
    command -v micromamba >/dev/null || decline "Debian lacks $*, and there is no micromamba to fetch it from conda-forge"
    rm -rf "$dir"
    micromamba create -qy -p "$top/$dir" --override-channels -c conda-forge "$@" || decline "micromamba could not fetch $*"
    echo "$*" >"$dir/installed"
}

# build/helm/bin/helm
need_helm() {
    if [ ! -x build/helm/bin/helm ] && command -v helm >/dev/null; then
        mkdir -p build/helm/bin
        ln -sf "$(command -v helm)" build/helm/bin/helm
    fi
    [ -x build/helm/bin/helm ] || from_conda_forge build/helm kubernetes-helm=4.2
}

# The programs of kubernetes/node. Debian's are only unpacked, because they would displace a Docker or a busybox.
need_kubelet() {
    from_conda_forge build/kubernetes/env kubernetes-{server,node,client}=1.34 coredns
    [ ! -e build/kubernetes/root ] || return 0
    local work deb
    work=$(mktemp -d -p build/kubernetes)
    (cd "$work" && apt-get -q download busybox-static containerd containernetworking-plugins runc)
    for deb in "$work"/*.deb; do dpkg-deb -x "$deb" "$work/root"; done
    mv "$work/root" build/kubernetes
    rm -r "$work"
}

# build/image/conclave.tar, from the objects of the usual build. Only the few that contain the prefix are compiled again,
# because they depend on install_dirs.h.
need_image() {
    local dir=$top/build/image
    configure_in "$dir" "$(compiler gcc)" "-O2 -g1" --enable-werror --prefix=/usr
    (cd build/check-gcc && flock -s ../gcc.lock find . -mindepth 2 ! -path './tests/*' \
        \( -name '*.[och]' -o -name .dirstamp \) -exec cp -p --parents -t "$dir" {} +)
    rm -rf "$dir/install_dirs.h" "$dir/root"
    DESTDIR=$dir/root make_in "$dir" install
    oci/make-image "$dir/new.tar" "$dir/root"
    mv "$dir/new.tar" "$dir/conclave.tar" # Another run may be reading it.
}

need=$1
shift
mkdir -p build
exec 9>>"build/${need/install/gcc}.lock" # Two runs may share the checkout.
flock 9
"need_$need" "$@"
