#!/bin/bash
# Backups of a volume in use, against restic on the same files. Each size is 100 files of random data, on a new ext4 and a new Btrfs.
# A container keeps writing to one of them, and two change before the incremental backup. The last freeze has all files written to.
# Before those, 20,000 files of 200 bytes are backed up once.
#
#   [BENCH_MEGABYTES='1000 10000'] benches/backup/run.sh ORC
set -euo pipefail
[ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=1 exec unshare --mount --net "$0" "$@"
source=$(cd "$(dirname "$0")/../.." && pwd)
# shellcheck source=benches/measure.sh
. "$source/benches/measure.sh"
PATH=$(dirname "$(realpath "$1")"):$PATH
directory=$(mktemp -d -p /var/tmp)
cd "$directory"
export ORC_DATA_ROOT=$PWD/disk/data ORC_RUN_ROOT=$PWD/run ORC_CGROUP_PARENT=/orc-bench-backup-$$ RESTIC_PASSWORD_FILE=$PWD/key RESTIC_CACHE_DIR=$PWD/cache

tear_down() {
    mountpoint -q disk || return 0
    orc down &>log
    orc daemon stop &>log
    umount --lazy disk
    rm -rf disk.img run orc restic cache ./*.times
}
trap 'tear_down; find /sys/fs/cgroup -type d -path "*$ORC_CGROUP_PARENT*" -delete; rm -rf --one-file-system "$directory"' EXIT
ip link set lo up
mkdir disk
echo password >key
cat >compose.yaml <<'EOF'
name: bench
x-orc-backup: {repository: ./orc, password_file: key, freeze_timeout: 10m}
services:
  writer:
    image: busybox:1
    command: [sh, -c, 'while usleep 100000; do for file in /data/${WRITTEN:-1}; do echo $$RANDOM 1<>$$file; done; done']
    network_mode: none
    stop_grace_period: 0s
    volumes: [data:/data]
volumes: {data: }
EOF

compare() { # KIND
    # orc copies the files of the last ten seconds before it reads them.
    sync && sleep 12
    measure "restic-$1" restic backup --repo restic "$data"
    measure "orc-$1" orc backup create
    ratio "$title, $1 backup: orc / restic" '<= 1' "orc-$1" "restic-$1"
}

freeze() { # DETAILS
    figure "$title, freeze with $1" "$(sed -n 's/.*frozen for \(.*\) ms/\1/p' log)" ms "$([ "$type" = ext4 ] || echo '<= 1000')" ''
}

set_up() { # TYPE MEGABYTES
    truncate --size $(($2 * 5 / 2 + 2000))MB disk.img
    "mkfs.$1" -q disk.img >log
    mount -o loop disk.img disk
    orc daemon &>daemon.log &
    daemon=$!
    timeout 60 sh -c 'until grep -qs ready daemon.log; do sleep 0.1; done'
    measure import orc import "$source/target/images/busybox.tar" busybox:1
    measure up orc up -d
    measure init orc backup create
    measure init restic init --repo restic
    # An empty repository, so that there is no earlier backup to compare with.
    measure forget restic forget --repo orc latest
}

# The user and system time of a process and of the children that it has waited for, in milliseconds.
cpu_time() { awk -v tick="$(getconf CLK_TCK)" '{ print ($14 + $15 + $16 + $17) * 1000 / tick }' "/proc/$1/stat"; }

data=$ORC_DATA_ROOT/volumes/bench_data/_data
set_up ext4 0
head --bytes 4MB /dev/urandom | split --bytes 200 --suffix-length 4 - "$data/"
sync && sleep 12
times=("$(cpu_time $$)")
measure small restic backup --repo restic "$data"
times+=("$(cpu_time $$)" "$(cpu_time $daemon)")
measure small orc backup create
peer=$((times[1] - times[0])) own=$(($(cpu_time $$) + $(cpu_time $daemon) - times[1] - times[2]))
figure '20,000 small files, CPU time of the first backup: orc / restic' "$(quotient $own $peer)" x '<= 1' "$own ms / $peer ms"
tear_down

for megabytes in ${BENCH_MEGABYTES-10000}; do
    for type in ext4 btrfs; do
        title="$megabytes MB on $type"
        set_up $type "$megabytes"
        for file in {1..100}; do head --bytes $((megabytes * 10))kB /dev/urandom >"$data/$file"; done
        compare first
        for file in 2 3; do head --bytes $((megabytes * 5))kB /dev/urandom 1<>"$data/$file"; done
        compare incremental
        freeze '1 % in use'
        measure restic-restore restic restore --repo restic --target disk/restored latest
        rm -r disk/restored && sync
        measure orc-restore orc backup restore --force --discard-replaced
        ratio "$title, restore: orc / restic" '<= 1' orc-restore restic-restore
        rm -r restic
        WRITTEN='*' measure up orc up -d
        sleep 1
        measure all orc backup create
        freeze 'all files in use'
        figure "$title, peak memory of the daemon" "$(awk '/^VmHWM/ {print int($2 / 1024)}' /proc/$daemon/status)" MiB '<= 300' ''
        measure check restic check --repo orc --read-data
        tear_down
    done
done
