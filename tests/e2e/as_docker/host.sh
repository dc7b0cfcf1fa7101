#!/bin/bash
# Runs a command on a host without Docker or systemd, whose /etc, /usr and /run it may change. Run it in a new mount
# namespace, in an empty directory.
set -eu
[ "$(readlink /proc/self/ns/mnt)" != "$(readlink "/proc/$PPID/ns/mnt")" ]
mkdir layers
mount -t tmpfs tmpfs layers
for name in etc usr; do
    mkdir layers/$name{,.work}
    mount -t overlay -o "lowerdir=/$name,upperdir=$PWD/layers/$name,workdir=$PWD/layers/$name.work" overlay /$name
done
mount -t tmpfs -o mode=755 tmpfs /run
[ ! -d /snap ] || mount -t tmpfs tmpfs /snap
rm -rf /usr/{,local/}{,s}bin/{docker,docker-compose,dockerd} /usr/local/lib/orc-as-docker /etc/orc \
    /{etc,usr/lib}/systemd/system/docker.{service,socket} /etc/tmpfiles.d/*orc*
exec "$@"
