#!/bin/bash
# Rootless orc beside rootless Podman, as the same user in a mount and network namespace of their own.
#
#   benches/rootless/run.sh ORC
set -euo pipefail
SOURCE=$(cd "$(dirname "$0")/../.." && pwd)
PATH=$(dirname "$(realpath "$1")"):$PATH
lab=$(mktemp -d)
export SOURCE ORC_CGROUP_PARENT=/orc-bench-rootless-$$

clean_up() {
    rm -rf --one-file-system "$lab"
    sleep 1
    find /sys/fs/cgroup -depth -type d -path "*$ORC_CGROUP_PARENT*" -exec rmdir {} +
}
trap clean_up EXIT

cd "$lab"
# crun refuses hybrid cgroups. The namespaces take Podman's helpers and its lock file with them.
# shellcheck disable=SC2016 # The inner shells expand these.
echo '. "$SOURCE/benches/rootless/compare.sh"' | unshare --mount --net --pid --fork --mount-proc sh -c \
    'ip link set lo up; umount -q /sys/fs/cgroup/unified; mount -t tmpfs tmpfs /dev/shm; "$SOURCE/tests/e2e/isolation/login.sh"'
