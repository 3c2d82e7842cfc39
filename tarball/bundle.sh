# What tarball/make-tarball and oci/make-image share: both bundle the Debian packages with this machine's libraries.
# Sourced by bash. Expects $top, the root of the sources.
# shellcheck disable=SC2154
. "$top/tests/build.sh"

# build_packages DIRECTORY : builds a copy of the sources there, and leaves conclave_*.deb and conclave-client_*.deb in it
build_packages() {
    mkdir -p "$top/build" "$1/source"
    install_packages build bundle
    if [ -e "$top/.git" ]; then
        git -C "$top" ls-files -z --cached --others --exclude-standard |
            tar -C "$top" --null --ignore-failed-read -T - -c
    else
        tar -C "$top" --exclude=./build -c .
    fi | tar -C "$1/source" -x
    echo "building the packages, which takes a few minutes (log: build/bundle.log)" >&2
    if ! (cd "$1/source" && DEB_BUILD_OPTIONS="noautodbgsym terse" dpkg-buildpackage -us -uc -b) >"$top/build/bundle.log" 2>&1; then
        tail -n 40 "$top/build/bundle.log" >&2
        echo "the build failed; all of it is in build/bundle.log" >&2
        return 1
    fi
}

# libraries_of PROGRAM... : prints the paths of the loader and of all libraries, and fails if one is missing
libraries_of() {
    local listing
    listing=$(ldd "$@") || return 1
    if grep 'not found' <<<"$listing" >&2; then
        return 1
    fi
    sed -nE 's,.*[[:space:]](/[^ ]+) \(0x.*,\1,p' <<<"$listing" | sort -u
}

# packages_of FILE... : prints the Debian packages that these files of this machine come from
packages_of() {
    # dpkg knows a file either with /usr or without.
    realpath "$@" | sed -E 's,^(/usr)?(.*),\2\n/usr\2,' | { xargs dpkg-query -S 2>/dev/null || true; } |
        sed '/^diversion /d; s/: .*//' | sort -u
}
