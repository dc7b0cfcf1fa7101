#!/bin/bash
# Starts a shell for the ordinary user `ann`, on a host without a system daemon. Run it in new mount and network
# namespaces, in an empty directory. With the argument `bare` she has no subordinate IDs, cgroups or pasta.
# With `shared` she has no login session, and can edit private copies of /etc/group and /etc/ufw.
set -eu
lab=$PWD runtime=$PWD/runtime

# She may not be allowed into the build directory.
chmod 1777 .
mkdir bin source dev etc
touch bin/orc
mount --bind "$(command -v orc)" bin/orc
mount --bind -o ro "$SOURCE" source
install -d -o 4321 -g 4321 -m 700 home runtime

add_line() { { cat "/etc/$1"; echo "$2"; } >"etc/$1"; mount --bind "etc/$1" "/etc/$1"; }
add_line passwd "ann:x:4321:4321::$lab/home:/bin/bash"
add_line group ann:x:4321:

# udev gives these the mode 666.
mount -t tmpfs tmpfs dev
mknod -m 666 dev/tun c 10 200
mknod -m 666 dev/fuse c 10 229
mount --bind dev/tun /dev/net/tun
mount --bind dev/fuse /dev/fuse

# A run root there would be shared with other tests.
mount -t tmpfs tmpfs /dev/shm

# The host's own network.
ip link add uplink type veth peer name router
ip address add 192.0.2.10/24 dev uplink
ip link set uplink up
ip link set router up
ip route add default via 192.0.2.1
ip address add 2001:db8::10/64 dev uplink nodad
ip route add default via 2001:db8::1

if [ "${1:-}" = shared ]; then
    mount -t tmpfs tmpfs /etc/ufw
    mount -t tmpfs -o mode=755 tmpfs /run
    chown 4321 etc/group
    runtime=
fi

settings=()
if [ "${1:-}" = bare ]; then
    printf '#!/missing\n' >bin/pasta
    chmod +x bin/pasta
    mount --bind bin/pasta "$(command -v pasta)"
else
    add_line subuid ann:300000:65536
    add_line subgid ann:300000:65536
    # What systemd delegates to a user.
    if [ -e /sys/fs/cgroup/cgroup.procs ]; then hierarchies=(/sys/fs/cgroup); else hierarchies=(/sys/fs/cgroup/{cpu,cpuacct,freezer,memory,pids}); fi
    for hierarchy in "${hierarchies[@]}"; do
        mkdir -p "$hierarchy$ORC_CGROUP_PARENT/login"
        echo $$ >"$hierarchy$ORC_CGROUP_PARENT/login/cgroup.procs"
        chown -R 4321:4321 "$hierarchy$ORC_CGROUP_PARENT"
    done
    settings=("ORC_CGROUP_PARENT=$ORC_CGROUP_PARENT/orc")
fi

cd home
exec setpriv --reuid 4321 --regid 4321 --init-groups env -i "${settings[@]}" \
    PATH="$lab/bin:/usr/local/bin:/usr/bin:/bin" HOME="$PWD" XDG_RUNTIME_DIR="$runtime" SOURCE="$lab/source" bash
