#!/bin/bash
# Builds what vm.sh boots, unless it is up to date: a Debian disk, its kernel, an initramfs and an ssh key.
#
#   tests/vm/disk.sh bookworm|trixie DIRECTORY [amd64|arm64]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
suite=$1
architecture=${3:-amd64}
mkdir -p "$2"
cd "$2"

system=systemd-sysv,dbus,libpam-systemd,kmod,sudo,openssh-server,procps,iproute2,apparmor,ufw,dbus-user-session,passt,uidmap
tools=binutils,busybox-static,curl,docker-registry,e2fsprogs,nftables,openssl,rpm,strace
[ "$suite" = bookworm ] || system+=,docker-cli,needrestart
if [ "$architecture" = amd64 ]; then
    system+=,docker.io,glusterfs-client,nfs-kernel-server
    qemu=qemu-system-x86_64 qemu_package=qemu-system-x86
else
    qemu=qemu-system-aarch64 qemu_package=qemu-system-arm
fi

# QEMU is unpacked rather than installed: Debian 12's package conflicts with the backported qemu-utils.
unpack_qemu() {
    mkdir "$work/qemu"
    apt-get install --simulate --no-install-recommends "$qemu_package" | awk '$1 == "Inst" { print $2 }' |
        (cd "$work/qemu" && xargs apt-get download -qq -o APT::Sandbox::User=root)
    for package in "$work"/qemu/*.deb; do dpkg-deb --extract "$package" "$work/qemu/root"; done
    mv "$work/qemu/root" qemu
}

# Runs this script again where arm64 programs are emulated. Since Linux 6.7 a user namespace has its own binfmt_misc,
# so the host's stays as it is.
rerun_emulated() {
    (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root qemu-user-static && dpkg-deb --extract ./*.deb user)
    mkfifo "$work/unshared" "$work/mapped"
    # shellcheck disable=SC2016 # The inner shells expand these.
    EMULATED=$work unshare --user sh -ec 'echo >"$EMULATED/unshared"; read -r _ <"$EMULATED/mapped"; exec "$@"' sh \
        unshare --mount --pid --kill-child --mount-proc sh -ec '
            mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
            sed "s|/usr/libexec/[^:]*|$EMULATED/user/usr/bin/qemu-aarch64-static|" \
                "$EMULATED/user/usr/lib/binfmt.d/qemu-aarch64.conf" >/proc/sys/fs/binfmt_misc/register
            "$@"' sh "$here/disk.sh" "$suite" . "$architecture" &
    read -r -t 60 _ <>"$work/unshared"
    for map in uid_map gid_map; do echo '0 0 65536' >"/proc/$!/$map"; done
    echo >"$work/mapped"
    wait $!
}

bootstrap() {
    # shellcheck disable=SC2016 # mmdebstrap passes the root directory to the hook as $1.
    mmdebstrap --quiet --variant=apt --include="$system,$tools" --dpkgopt=force-unsafe-io \
        --architectures="$architecture" --skip=check/qemu \
        --customize-hook='cd "$1" && export APT_CONFIG=$MMDEBSTRAP_APT_CONFIG &&
            apt-cache depends linux-image-'"$architecture"' | sed -n "s/.*Depends: //p" |
            xargs apt-get download -qq -o APT::Sandbox::User=root libc6' "$suite" "$root"
    mv "$root"/libc6_*.deb "$root/opt/libc6.deb"
    # Installing the kernel package would pull in udev and initramfs-tools.
    dpkg-deb --fsys-tarfile "$root"/linux-image-*.deb |
        tar --extract --keep-directory-symlink --directory "$root" --exclude={sound,gpu,media,wireless,ethernet}
    rm "$root"/linux-image-*.deb
    release=$(ls "$root/lib/modules")
    # Decompressing the modules and the kernel here saves the guest from doing it at every boot.
    find "$root/lib/modules" -name '*.ko.xz' -exec xz --decompress {} +
    chroot "$root" depmod "$release"
    local kernel=$root/boot/vmlinuz-$release sectors offset length
    if [ "$architecture" = arm64 ]; then
        cp "$kernel" vmlinux
        return
    fi
    # The boot protocol's header locates the payload, whose last four bytes are its size. zstd also reads xz.
    sectors=$(od -An -tu1 -j 0x1f1 -N 1 "$kernel")
    read -r offset length < <(od -An -tu4 -j 0x248 -N 8 "$kernel")
    dd "if=$kernel" iflag=skip_bytes,count_bytes "skip=$(((sectors + 1) * 512 + offset))" "count=$((length - 4))" status=none |
        zstd --decompress >vmlinux
}

configure() {
    rm -f key key.pub
    ssh-keygen -q -t ed25519 -N '' -C vm -f key
    install -D -m 644 key.pub "$root/etc/ssh/authorized_keys"
    chroot "$root" bash -eu <<'END'
echo vm >/etc/hostname
printf '127.0.0.1 localhost vm\n::1 localhost\n10.77.0.2 neighbour.test\n' >/etc/hosts
echo 'nameserver 10.77.0.2' >/etc/resolv.conf
printf 'AuthorizedKeysFile /etc/ssh/authorized_keys\nHostKey /etc/ssh/ssh_host_ed25519_key\n' >/etc/ssh/sshd_config.d/vm.conf
useradd --create-home --shell /bin/bash user
echo 'user ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/user
mkdir /mnt/share
systemd-machine-id-setup 2>/dev/null

# Emulation is slow, so nothing starts that the tests do not need.
systemctl --quiet disable docker-registry
[ ! -e /etc/exports ] || systemctl --quiet disable nfs-{blkmap,server}.service nfs-client.target rpcbind.{service,socket}
systemctl --quiet mask user@.service getty.target timers.target tmp.mount e2scrub_reap.service \
    modprobe@.service systemd-{binfmt,pstore,random-seed}.service sys-kernel-{debug,tracing}.mount dev-hugepages.mount
find /lib/systemd/system-generators -type f ! -name systemd-debug-generator -delete
rm -f /etc/update-motd.d/*
if grep -q bookworm /etc/os-release; then
    systemctl --quiet mask apparmor.service
else
    find /etc/apparmor.d -maxdepth 1 -type f ! -name '*pasta' ! -name '*passt' -delete
    # As on Ubuntu Server, services restart without a question.
    echo '$nrconf{restart} = "a"; $nrconf{kernelhints} = 0; $nrconf{ucodehints} = 0; 1;' >/etc/needrestart/conf.d/vm.conf
fi
END
    # QEMU's user mode cannot run iptables, so ufw stays disabled on arm64.
    [ "$architecture" = amd64 ] || return 0
    # ufw probes iptables even while it is disabled, hence the network namespace.
    unshare --net --mount-proc="$root/proc" chroot "$root" ufw allow 22/tcp >/dev/null
    sed -i 's/^ENABLED=no/ENABLED=yes/' "$root/etc/ufw/ufw.conf"
}

# Overlayfs and the netfilter modules are left to load on demand, as on a freshly booted host.
initramfs() {
    local directory=$work/initramfs
    mkdir -p "$directory"/{bin,dev,modules,root}
    cp "$root/bin/busybox" "$directory/bin"
    cp "$here/init" "$directory"
    chroot "$root" modprobe --set-version "$release" --show-depends --all \
        virtio_pci virtio_blk virtio_net virtio_rng crc32c_generic ext4 9pnet_virtio 9p |
        awk '$1 == "insmod" && !/crc32c-intel/ && !seen[$2]++ { print 100 + NR, $2 }' |
        while read -r order module; do cp "$root$module" "$directory/modules/$order.ko"; done
    (cd "$directory" && find . | bin/busybox cpio -o -H newc 2>/dev/null) >initramfs
}

work=$(mktemp -d)
root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT
chmod 755 "$work"
command -v "$qemu" >/dev/null || [ -d qemu ] || unpack_qemu

version=$suite-$(cat "$here/disk.sh" "$here/init" | sha256sum)
[ "$(cat version 2>/dev/null)" != "$version" ] || exit 0
if [ "$architecture" = arm64 ] && [ -z "${EMULATED:-}" ]; then
    rerun_emulated
    exit
fi
echo "building the VM's disk in $PWD"
rm -f version disk.img
bootstrap
configure
initramfs
mke2fs -q -t ext4 -E lazy_itable_init=0 -d "$root" disk.img 12G >/dev/null
echo "$version" >version
