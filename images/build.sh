#!/bin/bash
# Makes the root file systems of the example images, offline: busybox from Debian's static binary,
# the others by mmdebstrap from Debian packages. Writes target/images/NAME.tar and does nothing for
# one that is there already.
#
#   images/build.sh [NAME…]      (default: busybox python redis)
#
# `NAME.changes` beside this script holds the Dockerfile instructions for `orc import --change`.
set -euo pipefail
cd "$(dirname "$0")/.."
out=target/images
mkdir -p "$out"

# What only costs space in an image, and device nodes, which the engine makes itself.
slim() {
    rm -rf "${1:?}"/{usr/share/{doc,man,locale,info},var/{lib/apt/lists,cache/apt,log},dev,run,tmp}/*
    rm -f "$1/etc/resolv.conf" "$1/etc/hostname"
}

busybox() {
    install -D /bin/busybox "$1/bin/busybox"
    for applet in $(/bin/busybox --list); do
        [ "$applet" = busybox ] || ln -s busybox "$1/bin/$applet"
    done
    mkdir -p "$1"/{dev,etc,proc,root,sys,tmp,var/www,usr/bin,usr/sbin,sbin}
    chmod 1777 "$1/tmp"
    printf 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n' >"$1/etc/passwd"
    printf 'root:x:0:\nnogroup:x:65534:\n' >"$1/etc/group"
    echo '<h1>Hello from orc</h1>' >"$1/var/www/index.html"
}

debian() { # ROOT PACKAGES [SUITE]
    # Without the hook, the usrmerge package pulls in 50 MB of Perl.
    local options=(--hook-dir=/usr/share/mmdebstrap/hooks/merged-usr)
    [ $# = 2 ] || options=(--aptopt='Acquire::Check-Valid-Until "false"')
    mmdebstrap --variant=essential --include="$2" --dpkgopt=force-unsafe-io \
        "${options[@]}" "${3:-bookworm}" "$1" >"$1.log" 2>&1 || {
        tail -n 5 "$1.log" >&2
        return 1
    }
    slim "$1"
}

python() { debian "$1" python3-flask,python3-redis; }
redis() { debian "$1" redis-server; }
# Those of `make apps`.
django() { debian "$1" python3-django,python3-psycopg2; }
etcd() { debian "$1" etcd-server,etcd-client; }
mariadb() { debian "$1" mariadb-server-core,mariadb-client; }
# Debian 12's Prometheus lacks discovery for Kubernetes.
monitoring() { debian "$1" prometheus,prometheus-redis-exporter,redis-server,rsyslog-kubernetes unstable; }
patroni() { debian "$1" patroni,postgresql-15,python3-kubernetes; }
wordpress() { debian "$1" nginx-light,php-fpm,php-mysql,wordpress; }

[ $# -gt 0 ] || set -- busybox python redis
for name in "$@"; do
    [ -e "$out/$name.tar" ] && continue
    echo "making image $name"
    root=$(mktemp -d)
    trap 'rm -rf "$root" "$root.log"' EXIT
    chmod 755 "$root"
    "$name" "$root"
    tar --create --numeric-owner --sort=name --xattrs --file "$out/.$name.tar" --directory "$root" .
    mv "$out/.$name.tar" "$out/$name.tar"
    rm -rf "$root" "$root.log"
done
