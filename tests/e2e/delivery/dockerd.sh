#!/bin/bash
# Runs dockerd for dockerd.txt: dockerd.sh ROOT DIRECTORY [OPTION...]
set -euo pipefail
root=$1 directory=$2 lab=$(dirname "$2")

if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    hierarchies=("")
else
    mapfile -t hierarchies < <(cut -d: -f2 /proc/self/cgroup | grep .)
fi

if [ $$ != 1 ]; then
    # The lab empties and removes the cgroups below its parent.
    for hierarchy in "${hierarchies[@]}"; do
        cgroup=/sys/fs/cgroup/${hierarchy#name=}
        for name in "$ORC_CGROUP_PARENT" "/dockerd-$$"; do
            mkdir -p "$cgroup$name"
            [ "$hierarchy" != cpuset ] || cp "$cgroup"/cpuset.{cpus,mems} "$cgroup$name"
            [ -n "$hierarchy" ] || [ "$name" = "$ORC_CGROUP_PARENT" ] ||
                sed 's/[a-z_]\+/+&/g' "$cgroup/cgroup.controllers" >"$cgroup/cgroup.subtree_control"
            cgroup+=$name
        done
        # On cgroup v2, `unshare` would stay in a cgroup that must have no processes.
        procs+=("$cgroup/cgroup.procs")
    done
    # shellcheck disable=SC2016
    PROCS="${procs[*]}" exec unshare --mount --pid --ipc --uts --kill-child \
        bash -ec 'for file in $PROCS; do echo 0 >$file; done; exec unshare --cgroup bash "$@"' - "$0" "$@"
fi

scratch=$directory/scratch
mkdir -p "$scratch"
mount -t tmpfs tmpfs "$scratch"
mkdir "$scratch"/{upper,work,root}
mount -t overlay -o "lowerdir=$root,upperdir=$scratch/upper,workdir=$scratch/work" overlay "$scratch/root"
cd "$scratch/root"
for path in dev run var/lib; do mount -t tmpfs tmpfs $path; done
mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t tmpfs tmpfs sys/fs/cgroup
for hierarchy in "${hierarchies[@]}"; do
    cgroup=sys/fs/cgroup/${hierarchy#name=}
    mkdir -p "$cgroup"
    if [ -n "$hierarchy" ]; then
        mount -t cgroup -o "$hierarchy" cgroup "$cgroup"
    else
        mount -t cgroup2 cgroup2 "$cgroup"
        mkdir "$cgroup/init"
        echo 0 >"$cgroup/init/cgroup.procs"
        sed 's/[a-z_]\+/+&/g' "$cgroup/cgroup.controllers" >"$cgroup/cgroup.subtree_control"
    fi
done
cp -a /dev/{null,zero,full,random,urandom,tty,fd,stdin,stdout,stderr} dev
mkdir -p dev/shm ".$lab"
mount --bind "$lab" ".$lab"
rm -rf etc/resolv.conf etc/docker
touch etc/resolv.conf
pivot_root . .
export PATH=/usr/sbin:/usr/bin
umount --lazy .
cd /
mount --make-rshared /

# This shell stays, to reap the shims.
dockerd --host "unix://$directory/docker.sock" --data-root "${DOCKERD_DATA_ROOT:-$directory/data}" "${@:3}" &
trap 'kill $!; wait $!; exit' TERM
wait $!
