# Shared by ./run and ./check: packages of this machine and builds out of the tree. Sourced by bash.
# Expects $top, the root of the sources.

as_root() {
    if [ "$(id -u)" -eq 0 ]; then
        "$@"
    else
        sudo -n "$@"
    fi
}

# become_root WHAT_FOR : may as_root work? At a terminal sudo asks for the password here, once
become_root() {
    [ "$(id -u)" -eq 0 ] && return 0
    if command -v sudo >/dev/null 2>&1; then
        sudo -n true 2>/dev/null && return 0
        (: </dev/tty) 2>/dev/null && sudo -v && return 0
    fi
    echo "sudo does not work here; root is needed for: $1" >&2
    return 1
}

# install_packages KIND... : installs what packages.txt lists under these kinds and is missing
install_packages() {
    local kind package missing=() policy=/usr/sbin/policy-rc.d made_policy='' states
    states=$(dpkg-query -W -f ' ${Package}=${db:Status-Status} ')
    while read -r kind package _; do
        case "$kind" in '' | '#'*) continue ;; esac
        [[ " $* " == *" $kind "* ]] || continue
        [[ $states == *" $package=installed "* ]] || missing+=("$package")
    done <"$top/packages.txt"
    [ ${#missing[@]} -gt 0 ] || return 0
    become_root "apt-get update && apt-get install -y --no-install-recommends ${missing[*]}" || return 1
    echo "installing (log: build/packages.log): ${missing[*]}" >&2
    # a package of a server must not start that server on the ports we are about to use
    if [ ! -e "$policy" ]; then
        printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null && as_root chmod 755 "$policy" &&
            made_policy=yes
        trap 'as_root rm -f /usr/sbin/policy-rc.d' EXIT # also when the user interrupts
    fi
    local log="$top/build/packages.log" ok=yes
    { as_root env DEBIAN_FRONTEND=noninteractive apt-get -q update &&
        as_root env DEBIAN_FRONTEND=noninteractive \
            apt-get -q install -y --no-install-recommends "${missing[@]}"; } >"$log" 2>&1 || ok=
    [ -z "$made_policy" ] || as_root rm -f "$policy"
    trap - EXIT
    if [ -z "$ok" ]; then
        tail -n 30 "$log" >&2
        echo "the packages could not be installed; see $log" >&2
        return 1
    fi
}

# commit_of RELEASE : prints its commit in tests/compat/releases.txt. Any other word is taken for a git revision.
commit_of() {
    awk -v name="$1" '$1 == name { commit = $2 } END { print commit ? commit : name }' "$top/tests/compat/releases.txt"
}

# compiler NAME : with ccache where there is one. Paths in the objects are then relative to $top, so that
# a clone in another directory finds them in the cache.
export CCACHE_BASEDIR=$top CCACHE_DEPEND=1 # The second spares a miss its run of the preprocessor.
compiler() {
    if command -v ccache >/dev/null 2>&1; then echo "ccache $1 -fdebug-prefix-map=$top=."; else echo "$1"; fi
}

generate_configure() {
    if [ ! -x "$top/configure" ] || [ "$top/configure.ac" -nt "$top/configure" ]; then
        (cd "$top" && autoreconf -i)
    fi
}

# configure_in DIR CC CFLAGS [OPTION...] : once, and from scratch when the options changed
configure_in() {
    local dir=$1 cc=$2 cflags=$3 wanted
    shift 3
    generate_configure || return 1
    set -- --disable-dependency-tracking "$@" # tests/build.mk does that
    wanted="$cc|$cflags|$*"
    if [ "$(cat "$dir/.configured" 2>/dev/null)" != "$wanted" ]; then
        [ ! -e "$dir/.configured" ] || rm -rf "$dir"
        mkdir -p "$dir"
        ln -sfr "$top/tests/build.mk" "$dir/GNUmakefile"
        (cd "$dir" && "$top/configure" -q CC="$cc" CFLAGS="$cflags" "$@") || return 1
        echo "$wanted" >"$dir/.configured"
    fi
}
