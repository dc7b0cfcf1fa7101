#!/bin/bash
# Runs scenarios on a throwaway host: an overlay of ROOT, with namespaces and cgroups of its own and no route out.
#
#   host.sh ROOT DIRECTORY SETUP
#
# DIRECTORY is /run/compat there. It holds `orc`, `images`, `lib.sh` and a `*.scenario` script per scenario.
# LIMIT is the timeout of each scenario in seconds.
set -euo pipefail
root=$1 directory=$2 setup=$3

# Prints each cgroup hierarchy as `NAME:PATH:OPTIONS`. NAME is empty if the machine has only cgroup v2.
hierarchies() {
    if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
        echo :/:
        return
    fi
    while IFS=: read -r _ controllers path; do
        [ -z "$controllers" ] || echo "${controllers#name=}:$path:$controllers"
    done </proc/self/cgroup
}

remove_cgroups() {
    # A paused container cannot die.
    find "${cgroups[@]}" -name freezer.state -exec sh -c 'echo THAWED >"$0"' {} \;
    for _ in $(seq 100); do
        find "${cgroups[@]}" -depth -type d -delete 2>/dev/null || true
        [ -n "$(find "${cgroups[@]}" -maxdepth 0 2>/dev/null)" ] || return 0
        sleep 0.1
    done
    echo "cannot remove ${cgroups[*]}" >&2
    return 1
}

outside() {
    cgroups=()
    while IFS=: read -r name path _; do
        parent=/sys/fs/cgroup/$name$path
        mkdir "$parent/orc-compat-$$"
        cgroups+=("$parent/orc-compat-$$")
        [ "$name" != cpuset ] || cp "$parent"/cpuset.{cpus,mems} "$parent/orc-compat-$$"
    done < <(hierarchies)
    trap remove_cgroups EXIT
    (
        for cgroup in "${cgroups[@]}"; do echo $BASHPID >"$cgroup/cgroup.procs"; done
        exec timeout --foreground --signal=KILL 3600 unshare --mount --net --pid --ipc --uts --cgroup --kill-child \
            "$0" "$root" "$directory" "$setup" inside
    )
}

mount_cgroups() {
    while IFS=: read -r name _ options; do
        if [ -z "$name" ]; then
            mount -t cgroup2 cgroup2 "$1"
            # A cgroup that has processes cannot delegate controllers.
            mkdir "$1/init"
            xargs -n1 <"$1/cgroup.procs" | while read -r pid; do echo "$pid" >"$1/init/cgroup.procs" || true; done
            sed 's/[a-z_]\+/+&/g' "$1/cgroup.controllers" >"$1/cgroup.subtree_control"
        else
            mountpoint -q "$1" || mount -t tmpfs tmpfs "$1"
            mkdir "$1/$name"
            mount -t cgroup -o "$options" cgroup "$1/$name"
        fi
    done < <(hierarchies)
}

inside() {
    scratch=$directory/scratch
    mkdir "$scratch"
    mount -t tmpfs tmpfs "$scratch"
    mkdir "$scratch"/{upper,work,root}
    mount -t overlay -o "lowerdir=$root,upperdir=$scratch/upper,workdir=$scratch/work" overlay "$scratch/root"
    cd "$scratch/root"
    for path in dev run tmp var/lib; do mount -t tmpfs tmpfs $path; done
    mount -t proc proc proc
    mount -t sysfs sysfs sys
    mount_cgroups sys/fs/cgroup
    cp -a /dev/{null,zero,full,random,urandom,tty,fd,stdin,stdout,stderr} dev
    mkdir dev/{pts,shm} run/compat
    mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    mount --bind "$directory" run/compat
    touch run/orc-binary
    mount --bind -o ro "$directory/orc" run/orc-binary
    mkdir run/images
    mount --bind -o ro "$directory/images" run/images
    pivot_root . .
    hash -r
    umount --lazy .
    cd /
    mount --make-rshared /
    exec env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/tmp/home LC_ALL=C.UTF-8 \
        SETUP="$setup" LIMIT="${LIMIT:-600}" bash -c '. /run/compat/lib.sh && run_scenarios'
}

"${4:-outside}"
