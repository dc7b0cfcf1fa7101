#!/bin/bash
# Stage: snapshots with the freezer of cgroup v2, and the kubelet's real directory under systemd's shared root.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"

vm copy "$ORC" /usr/local/bin/orc
import_busybox orc
project() { vm root "mkdir -p /srv/shop && cd /srv/shop && $1"; }

step "a backup holds two volumes of one moment, and their writer continues"
project 'echo password >key && cat >compose.yaml' <<'END'
x-orc-backup: {repository: /srv/repository, password_file: key}
services:
  writer:
    image: example/busybox:1
    command: [sh, -c, '[ -e /a/log ] || while usleep 1000; do echo >>/a/log; echo >>/b/log; done; sleep 1d']
    stop_grace_period: 0s
    volumes: [a:/a, b:/b]
volumes: {a: , b: }
END
size() { vm root "stat -c %s /var/lib/orc/volumes/shop_$1/_data/log"; }
project 'orc up -d && orc backup create 2>&1' | grep 'frozen for'
before=$(size a)
vm root sleep 1
(($(size a) > before)) || fail "the writer is still frozen"
project 'orc backup restore --force'
a=$(size a) b=$(size b)
((b > 0 && (a == b || a == b + 1))) || fail "the restored volumes have $a and $b lines"

step "a driver's mount appears once in /var/lib/kubelet"
vm root 'orc swarm init --advertise-addr 10.77.0.1 >/dev/null && orc apply -f -' <<'END'
apiVersion: v1
kind: Pod
metadata: {name: driver}
spec:
  containers:
    - name: driver
      image: example/busybox:1
      command: [sh, -c, 'mkdir /pods/disk && mount -t tmpfs disk /pods/disk && sleep 1d']
      securityContext: {privileged: true}
      volumeMounts: [{name: pods, mountPath: /pods, mountPropagation: Bidirectional}]
  volumes: [{name: pods, hostPath: {path: /var/lib/kubelet/pods, type: Directory}}]
END
eventually vm root mountpoint /var/lib/kubelet/pods/disk
expect 1 vm root grep -c /var/lib/kubelet/pods/disk /proc/mounts
