#!/bin/bash
# Stage: volumes on CephFS and GlusterFS, whose servers run on the neighbour.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
servers=${VM_SERVERS:-target/vm/servers}

tests/vm/servers.sh install "$servers"
vm neighbour tests/vm/servers.sh run "$servers" >"$VM/ceph.key" 2>"$VM/servers.log" &
vm copy "$ORC" /usr/local/bin/orc
import_busybox orc
until [ -s "$VM/ceph.key" ]; do
    kill -0 $! || fail "the servers did not start: $(tail "$VM/servers.log")"
    sleep 2
done
project() { vm root "mkdir -p /srv/shop && cd /srv/shop && $1"; }
run() { vm root "orc run --rm --net none -v shop_$1:/d example/busybox:1 $2"; }

# Each service has its own mount, and so reads from the server what the other wrote.
project "echo 'CEPH_KEY=$(cat "$VM/ceph.key")' >.env && cat >compose.yaml" <<'END'
x-service: &service {image: "example/busybox:1", command: sleep 1d, init: true, network_mode: none}
x-ceph: &ceph
  type: ceph
  device: 10.77.0.2:6789:/
  o: name=orc,secret=${CEPH_KEY},noshare
x-gluster: &gluster
  type: glusterfs
  device: neighbour.test:/shared
  o: backup-volfile-servers=10.77.0.2
services:
  a: {<<: *service, volumes: ["ceph-a:/ceph", "gluster-a:/gluster"]}
  b: {<<: *service, volumes: ["ceph-b:/ceph", "gluster-b:/gluster"]}
volumes:
  ceph-a: {driver_opts: *ceph}
  ceph-b: {driver_opts: *ceph}
  gluster-a: {driver_opts: *gluster}
  gluster-b: {driver_opts: *gluster}
END

step "two clients write to each file system"
project 'orc up -d'
for service in a b; do project "orc compose exec -T $service sh -c 'echo $service | tee -a /ceph/log >>/gluster/log'"; done
expect $'ceph\nfuse.glusterfs' vm root "orc exec shop-a-1 awk '\$2 ~ /^.(ceph|gluster)/ { print \$3 }' /proc/mounts | sort"
eventually vm root 'orc exec shop-a-1 grep b /gluster/log'
# Not BusyBox's cat: on Linux 6.1, sendfile(2) from CephFS to a pipe repeats what another client has appended.
expect $'a\nb\na\nb' vm root 'orc exec shop-a-1 grep -h . /ceph/log /gluster/log'

step "the FUSE processes outlive the daemon"
expect orc-containers.service vm root 'ps -o unit= -C glusterfs | sort -u'
vm root 'orc daemon stop' >/dev/null
vm root 'orc exec shop-a-1 sh -c "echo c >>/gluster/log"'

step "a new container gets a new mount after such a process has died"
vm root "kill -KILL \$(pgrep -f '^[^ ]*glusterfs .*/shop_gluster-b/')"
expect $'a\nb\nc' run gluster-b 'cat /d/log'

step "the last container unmounts, and removing the volumes leaves the data"
project 'orc down'
expect '' vm root "sed -nE '/ (ceph|fuse.glusterfs) /p' /proc/mounts"
eventually vm root '! pgrep -x glusterfs'
project 'orc down -v && orc up -d a'
expect $'a\nb\na\nb\nc' vm root 'orc exec shop-a-1 grep -h . /ceph/log /gluster/log'
project 'orc down'

step "a wrong key, an unknown volume and a missing helper are errors"
vm root 'orc volume create -o type=ceph -o device=10.77.0.2:6789:/ -o o=name=orc,secret=AQAAAAAAAAAAABAAAAAAAAAAAAAAAAAAAAAAAA== shop_key' >/dev/null
expect_failure 'mount volume shop_key: mount ceph' run key true
vm root 'orc volume create -o type=glusterfs -o device=10.77.0.2:/unknown shop_unknown' >/dev/null
expect_failure 'mount volume shop_unknown: mount.glusterfs' run unknown true
vm root 'rm /sbin/mount.glusterfs'
expect_failure 'no /sbin/mount.glusterfs' run gluster-a true
