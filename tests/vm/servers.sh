#!/bin/bash
# The Ceph and GlusterFS servers of the stage `clusterfs`. They run on this machine's kernel, without emulation.
#
#   servers.sh install ROOT   build their root file system, unless it exists
#   servers.sh run ROOT       on the neighbour: serve the file system of Ceph and the GlusterFS volume `shared`, in
#                             throwaway namespaces. Prints the key of the Ceph user `orc` once both are ready.
set -euo pipefail
root=$2
address=10.77.0.2

# One monitor, one OSD in memory, and one metadata server.
start_ceph() {
    local fsid=6f726300-0000-4000-8000-000000000000
    cat >/etc/ceph/ceph.conf <<END
[global]
fsid = $fsid
mon host = $address
public addr = $address
keyring = /etc/ceph/keyring
osd objectstore = memstore
osd pool default size = 1
osd crush chooseleaf type = 0
END
    ceph-authtool --create-keyring /etc/ceph/keyring --gen-key --name mon. --cap mon 'allow *'
    for name in client.admin osd.0 mds.a; do
        ceph-authtool /etc/ceph/keyring --gen-key --name $name --cap mon 'allow *' --cap osd 'allow *' --cap mds 'allow *'
    done
    mkdir -p /var/run/ceph /var/lib/ceph/{mon/ceph-a,osd/ceph-0,mds/ceph-a}
    monmaptool --create --fsid $fsid --addv a "[v2:$address:3300,v1:$address:6789]" /tmp/monmap
    ceph-mon --id a --mkfs --monmap /tmp/monmap
    ceph-mon --id a
    ceph osd create
    ceph-osd --id 0 --mkfs
    ceph-osd --id 0
    for pool in metadata data; do ceph osd pool create $pool 4; done
    ceph fs new shared metadata data
    ceph-mds --id a
    ceph fs authorize shared client.orc / rw
    timeout 300 sh -c 'until ceph mds stat | grep up:active; do sleep 2; done'
}

start_gluster() {
    glusterd
    gluster volume create shared $address:/srv/brick force
    gluster volume start shared
}

case $1 in
install)
    [ ! -d "$root" ] || exit 0
    rm -rf --one-file-system "$root.partial" && mkdir -p "$root.partial"
    mmdebstrap --quiet --variant=apt --include=ceph-mds,ceph-mon,ceph-osd,glusterfs-server --dpkgopt=force-unsafe-io \
        bookworm "$root.partial"
    mv "$root.partial" "$root"
    ;;
run) exec unshare --mount --pid --ipc --uts --kill-child "$0" enter "$(realpath "$root")" ;;
enter)
    scratch=$root/mnt
    mount -t tmpfs tmpfs "$scratch"
    mkdir "$scratch"/{upper,work,root}
    mount -t overlay -o "lowerdir=$root,upperdir=$scratch/upper,workdir=$scratch/work" overlay "$scratch/root"
    cp "$0" "$scratch/root/servers.sh"
    cd "$scratch/root"
    for path in dev srv; do mount -t tmpfs tmpfs $path; done
    cp -a /dev/{null,zero,random,urandom} dev
    mkdir dev/shm
    mount -t proc proc proc
    exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot . /servers.sh serve /
    ;;
serve)
    hostname servers
    echo "$address servers" >/etc/hosts
    start_ceph >&2
    start_gluster >&2
    ceph auth get-key client.orc
    sleep infinity
    ;;
esac
