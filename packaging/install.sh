#!/bin/sh
# Installs or upgrades orc from a release. Nothing is installed unless the download matches the release's SHA256SUMS.
set -eu

usage() {
    cat <<'END'
usage: sh install.sh [--prefix DIRECTORY] RELEASE

RELEASE is the URL or directory that holds a release's files.
On Linux with apt-get or dnf, this installs the .deb or .rpm. Elsewhere, or with
--prefix, it unpacks the archive below DIRECTORY (default: /usr/local).
END
}

die() {
    echo "install.sh: $*" >&2
    exit 1
}

has() { command -v "$1" >/dev/null; }

fetch() { # NAME
    case $release in
    http://* | https://*)
        if has curl; then
            curl --fail --silent --show-error --location --connect-timeout 30 --speed-time 60 --output "$work/$1" "$release/$1"
        elif has wget; then
            wget -q -O "$work/$1" "$release/$1"
        else
            die "install curl or wget first"
        fi
        ;;
    *) cp -- "$release/$1" "$work/$1" ;;
    esac || die "cannot get $release/$1"
}

# Sets `suffix` to the end of the name of this host's file.
choose() {
    case $(uname -m) in
    x86_64 | amd64) architecture=x86_64 debian=amd64 ;;
    aarch64 | arm64) architecture=aarch64 debian=arm64 ;;
    *) die "orc is not built for the architecture $(uname -m)" ;;
    esac
    case $(uname -s) in
    Linux)
        if [ -z "$prefix" ] && has apt-get; then
            suffix=_$debian.deb
        elif [ -z "$prefix" ] && has dnf; then
            suffix=.$architecture.rpm
        else
            suffix=-linux-$architecture.tar.gz
        fi
        ;;
    Darwin) suffix=-macos-$architecture.tar.gz ;;
    MINGW* | MSYS* | CYGWIN*) suffix=-windows-$architecture.zip ;;
    *) die "orc is not built for the system $(uname -s)" ;;
    esac
}

# Sets `file` to the verified download.
download() {
    fetch SHA256SUMS
    name=
    while read -r checksum listed; do
        case $listed in
        */*) ;;
        orc[-_]*"$suffix")
            [ -z "$name" ] || die "SHA256SUMS lists both $name and $listed"
            name=$listed expected=$checksum
            ;;
        esac
    done <"$work/SHA256SUMS"
    [ -n "$name" ] || die "$release/SHA256SUMS lists no orc*$suffix"
    fetch "$name"
    file=$work/$name
    if has sha256sum; then actual=$(sha256sum <"$file"); else actual=$(shasum -a 256 <"$file"); fi
    [ "${actual%% *}" = "$expected" ] || die "$name does not match its checksum in SHA256SUMS"
}

unpack() {
    prefix=${prefix:-/usr/local}
    mkdir "$work/files"
    case $file in
    *.zip) binary=orc.exe && unzip -q "$file" -d "$work/files" ;;
    *) binary=orc && tar -xzf "$file" -C "$work/files" ;;
    esac
    { mkdir -p "$prefix/bin" && [ -w "$prefix/bin" ]; } || die "cannot write to $prefix/bin: use sudo or --prefix"
    cp -R "$work"/files/*/share "$prefix"
    # A running program cannot be overwritten, but it can be replaced.
    cp "$work"/files/*/bin/"$binary" "$prefix/bin/$binary.new"
    mv -f "$prefix/bin/$binary.new" "$prefix/bin/$binary"
    case $suffix in
    -linux-*) echo "To start or restart the service, run: sudo $prefix/bin/orc system install" >&2 ;;
    esac
}

main() {
    prefix=
    case $#,${1:-} in
    1,-h | 1,--help) usage && exit ;;
    1,[!-]*) release=${1%/} ;;
    3,--prefix) prefix=$2 release=${3%/} ;;
    *) usage >&2 && exit 2 ;;
    esac
    choose
    case $suffix in
    *.deb | *.rpm) [ "$(id -u)" = 0 ] || die "only root can install the package: use sudo or --prefix" ;;
    esac

    umask 022
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM
    download
    case $file in
    # apt reads the file as the user _apt.
    *.deb) chmod 755 "$work" && apt-get install -y "$file" ;;
    *.rpm) dnf install -y "$file" ;;
    *) unpack ;;
    esac
    echo "Installed $name"
    found=$(command -v orc || true)
    [ -z "$found" ] || cmp -s "$found" "${prefix:-/usr}/bin/orc" || echo "warning: PATH leads to another orc, $found" >&2
}

# Last, so that a truncated download of this script does nothing.
main "$@" </dev/null
