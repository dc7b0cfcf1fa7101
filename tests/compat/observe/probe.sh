#!/bin/sh
# Prints what a process observes in its container, one fact per line, with BusyBox alone.
# What depends on the host's kernel or cgroup version is printed in a form that does not.
# shellcheck disable=SC2012,SC2016,SC2046

# allowed NAME COMMAND...
allowed() {
    name=$1 && shift
    if "$@" >/dev/null 2>&1; then echo "may $name"; fi
}

# Prints the first of these cgroup files that exists. The last resort finds the cgroup without a cgroup namespace.
cgroup() {
    for file; do
        own=$(awk -F: -v name="${file%/*}" '$2 ~ "(^|,)" name "(,|$)" || name ~ /\./ && $2 == "" { print $3 }' /proc/self/cgroup)
        for path in "$file" "${file%/*}$own/${file#*/}"; do
            [ "$(cat "/sys/fs/cgroup/$path" 2>/dev/null)" ] && found=$path
        done
    done
    [ -z "$found" ] || cut -d' ' -f1 "/sys/fs/cgroup/$found"
}

process() {
    echo "user $(id -u):$(id -g) groups $(id -G | tr ' ' '\n' | sort -nu | xargs) umask $(umask)"
    echo "directory $PWD $(stat -c '%a %u:%g' .)"
    echo "host name $(hostname)"
    echo "domain name $(cat /proc/sys/kernel/domainname)"
    tr '\0' '\n' </proc/$$/environ | grep -v '^\(SHLVL\|PWD\|_\)=' | sort | sed 's/^/env /'
    grep -E '^(NoNewPrivs|Seccomp:|SigBlk)' /proc/$$/status
    # Without the signals that the C library reserves.
    echo "ignored signals $((0x$(sed -n 's/^SigIgn:.//p' /proc/$$/status) & 0x7fffffff))"
    # Without CAP_SYS_RESOURCE, which sandboxed hosts lack.
    grep ^Cap /proc/$$/status | while read -r name bits; do printf '%s %x\n' "$name" $((0x$bits & 0x1fffeffffff)); done
    sed -E '1d; s/^Max (.{21}) +([^ ]+) +([^ ]+).*/limit \1 \2 \3/' /proc/$$/limits | tr -s ' '
    echo "oom_score_adj $(cat /proc/$$/oom_score_adj)"
    for fd in 0 2; do
        echo "fd $fd $(stat -L -c %F /proc/$$/fd/$fd)"
    done
    if (: >>/dev/stderr); then echo 'may write to /dev/stderr'; fi
    echo "terminal $(tty <&2 | sed 's/[1-9][0-9]*$/N/')"
    for kind in ipc net pid uts; do
        if grep -qxF "$(readlink /proc/$$/ns/$kind)" /probe/host; then echo "namespace $kind of the host"; fi
    done
    [ ! -e /dev/shm/peer ] || echo 'shared memory of the peer'
}

first_process() {
    ! grep -qxF "$(readlink /proc/$$/ns/pid)" /probe/host || return 0
    echo "process 1 $(cat /proc/1/comm): $(tr '\0' ' ' </proc/1/cmdline)"
    read -r _ _ _ parent group session _ </proc/$$/stat
    echo "parent $parent, leads its group $((group == $$)), leads its session $((session == $$))"
    allowed 'list /proc/1/root' ls /proc/1/root/
    allowed 'read /proc/1/environ' cat /proc/1/environ
    allowed 'write to /proc/1/fd/1' sh -c ': >>/proc/1/fd/1'
}

# The lines of mountinfo, without the mounts that another covers, and those below them.
visible_mounts() {
    awk '{ line[NR] = $0; id[NR] = $1; parent[$1] = $2; path[$1] = $5 } END {
        for (mount in parent) if (parent[mount] in path && path[parent[mount]] == path[mount]) cover[parent[mount]] = mount
        for (i = 1; i <= NR; i++) {
            below = ""
            for (mount = id[i]; mount in parent; mount = parent[mount]) {
                if (mount in cover && cover[mount] != below) break
                below = mount
            }
            if (!(mount in parent)) print line[i]
        }
    }' /proc/self/mountinfo
}

mounts() {
    # The masks and cgroup hierarchies differ between kernels. The file system's own options are those of tmpfs and devpts.
    visible_mounts | awk '$5 !~ "^/(proc|sys)/" || $5 == "/proc/sys" {
        propagation = ""
        for (i = 7; $i != "-"; i++) { sub(/:.*/, "", $i); propagation = propagation " " $i }
        options = ""
        count = split($(i + 3), all, ",")
        for (j = 1; j <= count; j++) if ($4 == "/" && all[j] ~ /^(size|nr_inodes|mode|[ug]id|ptmxmode)=/) options = options " " all[j]
        # Where an engine keeps init is its own business.
        if ($5 == "/sbin/docker-init") print "mount", $5, substr($6, 1, 2)
        else print "mount", $5, $(i + 1), $6 propagation options
    }' | sort
    for path in $(visible_mounts | awk '$5 !~ "^/(proc|sys)" { print $5 }' | sort -u) /.dockerenv /etc/mtab /etc /tmp /run; do
        [ ! -e "$path" ] || stat -c 'file %N %F %a %u:%g' "$path" | sed 's/ empty / /; s/pts\/[0-9]*/pts/'
        if [ -w "$path" ]; then echo "may write to $path"; fi
    done
    for path in /proc/kcore /proc/keys /proc/timer_list /proc/acpi /proc/scsi /sys/firmware; do
        [ ! -e $path ] || grep -q " $path " /proc/self/mountinfo || exposed=yes
    done
    echo "kernel files exposed ${exposed:-no}"
    echo "cgroups $(awk '$5 ~ "^/sys/fs/cgroup(/pids)?$" && $0 ~ / - cgroup/ { print substr($6, 1, 2) }' /proc/self/mountinfo)"
}

devices() {
    # A privileged container also has the host's devices, of which the host has only these.
    for path in /dev/* /dev/made/*; do
        [ ! -e "$path" ] && [ ! -L "$path" ] || [ "$path" = /dev/core ] || [ "$path" = /dev/console ] ||
            stat -c 'device %N %F %t:%T %a %u:%g' "$path"
    done
    # Major 60 is for experiments and has no driver, so the error says whether the device cgroup let the request through.
    for directory in /dev/shm /tmp; do
        mknod $directory/node c 60 1 2>/dev/null || continue
        echo "node in $directory: $( (: <$directory/node) 2>&1 | sed 's/.*: //')"
        rm -f $directory/node
    done
    [ ! -c /dev/made/spare ] || echo "spare device: $( (: </dev/made/spare) 2>&1 | sed 's/.*: //'), $( (: >/dev/made/spare) 2>&1 | sed 's/.*: //')"
}

resources() {
    echo "memory $(cgroup memory/memory.limit_in_bytes memory.max | sed 's/^9223372036.*/max/')"
    echo "cpu quota $(cgroup cpu/cpu.cfs_quota_us cpu.max | sed 's/^-1$/max/')"
    # orc's default differs: see the row `Process limit`.
    echo "pids $(cgroup pids/pids.max pids.max | sed -E 's/^([0-9]{4,}|max)$/many/')"
    echo "cpus $(nproc)"
    for key in net.ipv4.ip_unprivileged_port_start net.ipv4.ping_group_range net.core.somaxconn net.ipv4.tcp_keepalive_time kernel.msgmax; do
        echo "sysctl $key $(sysctl -n $key)"
    done
}

system_calls() {
    allowed 'create a user namespace' unshare -U true
    allowed mount unshare -m mount -t tmpfs tmpfs /var/www
    allowed chroot chroot / true
    allowed 'raise its priority' sh -c 'renice -n -1 -p $$'
    allowed 'change its personality' linux32 true
    allowed 'use raw sockets' ping -c1 -W1 127.0.0.1
    allowed 'configure the network' ip link set lo qlen 1000
}

network() {
    if ! grep -qxF "$(readlink /proc/$$/ns/net)" /probe/host; then
        for link in /sys/class/net/lo /sys/class/net/eth*; do
            [ ! -e "$link" ] || echo "link ${link##*/} mtu $(cat "$link/mtu") ipv6 $(grep -c " ${link##*/}\$" /proc/net/if_inet6)"
        done
        echo "default routes $(ip route | grep -c ^default)"
    fi
    sed '/^#/d; /^$/d; s/^/hosts /' /etc/hosts | sort -u
    echo "hostname file $(cat /etc/hostname 2>/dev/null)"
    # The server differs on the default bridge: see the row `DNS`.
    grep -E '^(search|options)' /etc/resolv.conf | awk '{ for (i = 2; i <= NF; i++) print "resolver", $1, $i }' | sort
    [ "$(ip route)" ] || return 0
    for name in localhost "$(hostname)" nas nas.lan printer missing missing.lan extra $NAMES; do
        # wget prints the address that the C library gave it. Nothing listens on port 1.
        echo "name $name: $(timeout 20 wget -Y off "http://$name:1" 2>&1 | sed -nE '1s/^Connecting to [^ ]+ \((.*):1\)/\1/p')"
    done
}

for part in process first_process mounts devices resources system_calls network; do $part; done | sed 's/^/@ /'
