#!/bin/bash
# Stage: NFS volumes and claims, on one host and from the two nodes of a lab. The server is the guest's kernel.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"

# Restarts the server with these lines of nfs.conf(5).
serve() { vm root "printf '%s\n' '[nfsd]' grace-time=10 lease-time=10 $* >/etc/nfs.conf && systemctl restart nfs-server"; }
# Drops the packets to these ports, as a firewall or a dead host does.
hide() { vm root "nft 'add table inet away; add chain inet away in { type filter hook input priority -10; }; add rule inet away in tcp dport { $1 } drop'"; }
reveal() { vm root 'nft delete table inet away'; }
run() { # TYPE DEVICE OPTIONS COMMAND [TARGET]
    vm root "timeout 60 orc run --rm --net none --mount 'dst=${5:-/d},volume-opt=type=$1,volume-opt=device=$2,\"volume-opt=o=$3\"' example/busybox:1 sh -c '$4'"
}
version() { run "$1" "$2" "$3" 'grep -q seed /d/seed && grep " /d " /proc/mounts | grep -o ,vers=[0-9.]* | cut -d= -f2'; }
node() { vm root "orc lab exec $1 -- sh -c ${2@Q}"; }

vm copy "$ORC" /usr/local/bin/orc
import_busybox orc
vm root 'bash -e' <<'END'
systemctl stop docker.socket docker containerd
ufw allow from 10.0.0.0/8 && ufw allow from 172.16.0.0/12
# orc needs no client package.
rm /sbin/mount.nfs*
mkdir -p /srv/nfs/{data,new,shop,moved,claim} /srv/squashed
chmod 777 /srv/squashed
echo seed >/srv/nfs/data/seed
echo '10.77.0.1 files.test' >>/etc/hosts
printf '%s\n' '/srv/nfs *(rw,no_root_squash,no_subtree_check,fsid=1)' '/srv/squashed *(rw,no_subtree_check,fsid=2)' >/etc/exports
END

step "a server with versions 3 and 4"
serve vers3=y vers4.0=y
expect 3 version nfs :/srv/nfs/data addr=10.77.0.1,rw
expect 3 version nfs :/srv/nfs/data addr=files.test,nolock,soft,nfsvers=3
expect 4.1 version nfs files.test:/srv/nfs/data addr=files.test,nfsvers=4.1,hard,noatime,_netdev
expect 4.2 version nfs files.test:/srv/nfs/data ''
expect 4.2 version nfs4 :/srv/nfs/data addr=files.test
expect_failure 'read-only file system' run nfs :/srv/nfs/data addr=files.test,ro 'touch /d/seed'
expect_failure 'server files.test: version 3: .*denied.*version 4: .*no such file' run nfs :/srv/unknown addr=files.test true

step "an empty export is populated, also with root_squash"
files=$(run nfs :/srv/nfs/new addr=files.test 'find /var | sort' /var)
expect "$files" vm root "orc run --rm --net none example/busybox:1 sh -c 'find /var | sort'"
expect "$files" run nfs :/srv/squashed addr=files.test 'find /var | sort' /var

step "a server with only version 4.1, whose other ports are hidden"
serve vers3=n vers4.0=n vers4.2=n
expect 4.1 version nfs :/srv/nfs/data addr=files.test,nfsvers=4
expect 4.1 version nfs :/srv/nfs/data addr=files.test,nolock,soft,rw
expect_failure 'version 3' version nfs :/srv/nfs/data addr=files.test,nfsvers=3
hide 111
expect 4.1 version nfs :/srv/nfs/data addr=files.test
reveal

step "a server that is away delays only its own volumes"
for name in idle writer; do
    vm root "orc volume create -o type=nfs -o device=files.test:/srv/nfs/data $name && orc run -d --init --net none --name $name -v $name:/d example/busybox:1 sleep 1d" >/dev/null
done
hide '111, 2049'
expect_failure 'version 3: connect to port 111.*version 4: connect to port 2049' run nfs :/srv/nfs/data addr=files.test true
vm root 'orc exec -d writer sh -c "echo late >/d/late"'
vm root 'orc run --name waiting --net none -v writer:/d example/busybox:1 cat /d/seed </dev/null &>/root/waiting &'
expect other run tmpfs tmpfs size=1m 'echo other'
for command in ps 'volume ls' 'system df' 'stats --no-stream' 'rm -f idle' 'volume rm idle' 'daemon restart' ps; do
    vm root "timeout 60 orc $command" >/dev/null
done
reveal
eventually vm root 'grep late /srv/nfs/data/late'
expect seed vm root 'orc start -a waiting'
vm root 'orc rm -f writer waiting' >/dev/null
expect '' vm root "sed -nE '/ nfs4? /p' /proc/mounts"

step "two nodes write to a Compose volume"
vm root 'orc lab create --managers 1 --workers 1' >/dev/null
for name in n1 n2; do node $name 'orc import /var/tmp/busybox.tar example/busybox:1' >/dev/null; done
vm root 'mkdir /srv/shop && cat >/srv/shop/compose.yaml' <<'END'
services:
  writer:
    image: example/busybox:1
    hostname: "{{.Node.Hostname}}"
    command: sh -c 'hostname >/d/$$(hostname); exec sleep 1d'
    init: true
    volumes: [data:/d]
    deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}
volumes:
  data:
    driver: local
    driver_opts: {type: nfs, o: "addr=10.77.0.1,rw", device: ":/srv/nfs/shop"}
END
node n1 'cd /srv/shop && orc up -d --cluster'
eventually vm root 'cd /srv/nfs/shop && ls n1 n2'
node n1 'cd /srv/shop && orc down --cluster -v'
expect $'n1\nn2' vm root 'cd /srv/nfs/shop && cat n1 n2'

step "the nodes follow a change of the export, and never use a local volume instead"
node n1 'cd /srv/shop && sed -i s,nfs/shop,nfs/moved, compose.yaml && orc up -d --cluster'
eventually vm root 'cd /srv/nfs/moved && ls n1 n2'
node n1 'cd /srv/shop && orc down --cluster && orc volume create plain'
node n1 'orc service create -d --name plain --constraint node.hostname==n1 --mount src=plain,dst=/d,volume-opt=type=nfs,volume-opt=device=10.77.0.1:/srv/nfs/data example/busybox:1 true'
eventually node n1 'orc service ps --no-trunc plain | grep "volume plain exists on node n1 with its data elsewhere"'
node n1 'orc service rm plain'

step "their pods wait for the server, and then write to a ReadWriteMany claim"
vm root 'systemctl stop nfs-server && cat >/srv/shop/claim.yaml' <<'END'
apiVersion: v1
kind: PersistentVolume
metadata: {name: shared}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  mountOptions: [hard, noatime]
  nfs: {server: 10.77.0.1, path: /srv/nfs/claim}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shared}
spec: {accessModes: [ReadWriteMany], storageClassName: "", resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: writer}
spec:
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: writer
          image: example/busybox:1
          command: [sh, -c, 'touch /inline/seed || echo $NODE $(cat /inline/seed) >/claim/$NODE; sleep 1d']
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts: [{name: claim, mountPath: /claim, subPath: part}, {name: inline, mountPath: /inline}]
      volumes:
        - {name: claim, persistentVolumeClaim: {claimName: shared}}
        - {name: inline, nfs: {server: 10.77.0.1, path: /srv/nfs/data, readOnly: true}}
END
node n1 'orc apply -f /srv/shop/claim.yaml'
eventually node n1 'orc why writer | grep "connect to port 2049"'
vm root 'systemctl start nfs-server'
eventually vm root 'cd /srv/nfs/claim/part && [ -s n1 ] && [ -s n2 ]'
expect $'n1 seed\nn2 seed' vm root 'cat /srv/nfs/claim/part/*'

step "the pods can be deleted while the server is away, and the data stays"
hide '111, 2049'
node n1 'orc delete -f /srv/shop/claim.yaml'
for name in n1 n2; do eventually node $name '! orc volume ls -q | grep k8s_'; done
reveal
expect $'n1 seed\nn2 seed' vm root 'cat /srv/nfs/claim/part/*'
