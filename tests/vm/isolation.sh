#!/bin/bash
# Stage: a rootless daemon from a real login, user namespaces and systemd in a container.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
busybox=example/busybox:1

image=target/vm/systemd.tar
if [ ! -e $image ]; then
    mmdebstrap --quiet --variant=essential --include=systemd-sysv --format=tar --dpkgopt=path-exclude=/usr/share/{doc,locale,man}/\* bookworm $image.new
    mv $image.new $image
fi
vm copy "$ORC" /usr/local/bin/orc
vm copy target/images/busybox.tar $image /var/tmp
# udev would set these modes.
vm root 'systemctl unmask user@.service && modprobe -a tun fuse && chmod 666 /dev/net/tun /dev/fuse && chmod 644 /var/tmp/*.tar'

boots_and_stops() { # root|user NAME FLAGS
    vm "$1" "orc run -d --name $2 $3 systemd /sbin/init" >/dev/null
    eventually vm "$1" "orc exec $2 systemctl is-active multi-user.target"
    expect 'init.scope' vm "$1" "orc exec $2 cut -d/ -f2 /proc/1/cgroup"
    expect 'a service' vm "$1" "orc exec $2 sh -c 'systemd-run --quiet sh -c \"echo a service >/done\"; until cat /done 2>/dev/null; do sleep 1; done'"
    expect '' vm "$1" "orc exec $2 systemctl --failed --no-legend"
    expect "$2" vm "$1" "orc stop -t 600 $2"
    expect '0 false' vm "$1" "orc inspect -f '{{.State.ExitCode}} {{.HostConfig.Privileged}}' $2"
}

step "a user's first command starts a rootless daemon, whose limits work"
vm user "orc import /var/tmp/busybox.tar $busybox" >/dev/null
expect 'Daemon: rootless, unix:///run/user/1000/orc/orc.sock' vm user 'orc info 2>&1 | grep Daemon'
vm user 'mkdir p && cat >p/compose.yaml' <<END
services:
  web: {image: "$busybox", command: httpd -f -h /etc, ports: ["8080:80"], mem_limit: 64m, cpus: 0.5, pids_limit: 20, stop_signal: KILL, restart: always}
END
vm user 'cd p && orc up -d'
expect $'67108864\n50000 100000\n20' vm user 'orc exec p-web-1 sh -c "cd /sys/fs/cgroup && cat memory.max cpu.max pids.max"'
expect 137 vm user "orc run --rm -m 16m $busybox tail /dev/zero; echo \$?"
expect_failure 'cpuset.*delegat' vm user "orc run --rm --cpuset-cpus 0 $busybox true"
eventually vm user 'curl -fs localhost:8080/passwd'
vm neighbour python3 -m http.server --bind :: --directory tests/vm 9000 &>/dev/null &
eventually vm user 'orc exec p-web-1 wget -qO- 10.77.0.2:9000/README.md'
if [ "$VM_SUITE" != bookworm ]; then
    vm user "orc network create --ipv6 six && orc run --rm --network six $busybox wget -qO- 'http://[2001:db8:77::2]:9000/README.md'" >/dev/null
fi
expect 'MemTotal: 32768' vm user "orc run --rm --proc-limits -m 32m $busybox awk '/MemTotal/ {print \$1, \$2}' /proc/meminfo"

step "pasta also works for a user without a login session"
vm root "useradd --create-home batch && cd / && env -i PATH=\$PATH runuser -u batch -- sh -ec '
    orc import /var/tmp/busybox.tar $busybox; orc run --rm $busybox wget -qO- 10.77.0.2:9000/README.md; orc daemon stop'" >/dev/null

step "the user unit takes over, and brings the containers back after a reboot"
pid=$(vm user 'orc inspect -f {{.State.Pid}} p-web-1')
vm user 'sudo loginctl enable-linger user && orc system install --user'
expect "$pid" vm user 'orc inspect -f {{.State.Pid}} p-web-1'
vm root 'printf "c /dev/net/tun 666 - - - 10:200\nz /dev/net/tun 666\n" >/etc/tmpfiles.d/tun.conf'
vm reboot
eventually vm root 'curl -fs localhost:8080/passwd'

step "systemd boots in a rootless container"
vm user 'orc import /var/tmp/systemd.tar systemd' >/dev/null
boots_and_stops user rootless ''
vm user 'orc system uninstall --user'
eventually vm root '! pgrep "^(orc|pasta|httpd)"'

step "user namespaces work with this kernel's ID-mapped mounts"
vm root "orc import /var/tmp/busybox.tar $busybox" >/dev/null
expect '0 0' vm root "orc run --rm --userns auto -v data:/data $busybox sh -c 'touch /file /data/file; stat -c %u /file /data/file | xargs'"

step "systemd boots without --privileged, and stops cleanly"
vm root 'orc import /var/tmp/systemd.tar systemd' >/dev/null
boots_and_stops root rootful ''
boots_and_stops root mapped '--userns auto'
