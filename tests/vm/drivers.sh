#!/bin/bash
# Stage: what needs systemd or kernel modules that build machines often lack: journald, ipvlan, VLANs and binfmt_misc.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
foreign=target/vm/foreign

extract() { # ARCHITECTURE PACKAGE
    [ -d "$foreign/$2" ] && return
    rm -rf "$foreign/partial" && mkdir -p "$foreign"
    mmdebstrap --quiet --variant=extract --architectures="$1" --include="$2" --skip=check/qemu bookworm "$foreign/partial"
    mv "$foreign/partial" "$foreign/$2"
}

vm copy "$ORC" /usr/local/bin/orc
import_busybox orc

step "journald gets a container's output with Docker's fields"
vm root 'orc run --name logged --log-driver journald --log-opt tag=demo example/busybox:1 sh -c "echo out; echo err >&2"'
eventually vm root 'journalctl -o cat CONTAINER_NAME=logged PRIORITY=3 | grep -x err'
expect out vm root journalctl -o cat CONTAINER_TAG=demo PRIORITY=6

step "a container on an ipvlan network and the neighbour reach each other"
vm root 'orc network create -d ipvlan -o parent=eth0 --subnet 10.77.0.0/24 --gateway 10.77.0.2 --ip-range 10.77.0.128/25 lan'
vm root 'orc run -d --name web --network lan --ip 10.77.0.130 example/busybox:1 httpd -f -h /var/www'
eventually vm neighbour curl -fsm 10 --noproxy '*' http://10.77.0.130/
vm root 'orc run --rm --network lan example/busybox:1 sh -c "ping -c 1 10.77.0.2 && wget -qO- web"' >/dev/null
vm root 'orc rm -f web && orc network rm lan'

step "a VLAN parent is created and removed with its network"
vm root 'orc network create -d macvlan -o parent=eth0.7 --subnet 10.78.0.0/24 tagged'
expect 'vlan protocol 802.1Q id 7' vm root 'ip -d link show eth0.7 | grep -o "vlan protocol [^ ]* id [0-9]*"'
vm root 'orc run -d --name web --network tagged example/busybox:1 httpd -f -h /var/www'
vm root 'orc run --rm --network tagged example/busybox:1 wget -qO- web' >/dev/null
vm root 'orc rm -f web && orc network rm tagged'
expect_failure 'does not exist' vm root ip link show eth0.7

step "a multi-platform build runs its arm64 steps in QEMU"
extract arm64 busybox-static
extract amd64 qemu-user-static
vm root 'mkdir -p /srv/build/{amd64,arm64} && cp /bin/busybox /srv/build/amd64 && cat >/srv/build/Dockerfile' <<'END'
FROM scratch
ARG TARGETARCH
COPY $TARGETARCH/busybox /
RUN ["/busybox", "uname", "-m"]
END
vm copy "$foreign/busybox-static/bin/busybox" /srv/build/arm64
build='orc build --progress plain --platform linux/amd64,linux/arm64 -t both /srv/build'
expect_failure 'register a binfmt_misc emulator' vm root "$build"
vm copy "$foreign/qemu-user-static/usr/bin/qemu-aarch64-static" /usr/local/bin
vm root 'cat >/proc/sys/fs/binfmt_misc/register' < <(
    sed -n 's|/usr/libexec/[^:]*|/usr/local/bin/qemu-aarch64-static|p' "$foreign/qemu-user-static/usr/lib/binfmt.d/qemu-aarch64.conf"
)
expect $'aarch64\nx86_64' vm root "set -o pipefail; $build --no-cache 2>&1 | grep -oE '(aarch64|x86_64)$' | sort -u"
