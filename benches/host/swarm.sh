# shellcheck shell=bash
# The parts with several nodes: `swarm` starts and updates 100 replicas beside a real Swarm, and `spread`
# sends a new image to 10 nodes.

# Three managers, each in a network namespace. Without a route out, their registry lookups fail at once.
start_swarm() {
    local node
    ip link add swarm up type bridge
    for node in 1 2 3; do
        ip netns add d$node
        ip link add d$node up master swarm type veth peer name eth0 netns d$node
        printf '%s\n' 'link set lo up' 'link set eth0 up' "address add 10.77.0.$node/24 dev eth0" | ip -n d$node -batch -
        nsenter --net=/run/netns/d$node dockerd --data-root "$DISK/d$node" --exec-root /run/d$node --pidfile /run/d$node.pid -H unix:///run/d$node.sock &>d$node.log &
        timeout 60 sh -c "until docker -H unix:///run/d$node.sock version; do sleep 0.2; done" &>log
        measure first docker -H unix:///run/d$node.sock import /run/images/busybox.tar "$IMAGE"
    done
    measure first on_docker swarm init --advertise-addr 10.77.0.1
    for node in 2 3; do
        measure first docker -H unix:///run/d$node.sock swarm join --token "$(on_docker swarm join-token -q manager)" 10.77.0.1
    done
}

create_lab() { # MANAGERS WORKERS
    mkdir -p /dev/net
    [ -e /dev/net/tun ] || mknod /dev/net/tun c 10 200
    measure first orc lab create --managers "$1" --workers "$2"
}

IMAGE=127.0.0.1:1/busybox:1
on_docker() { docker -H unix:///run/d1.sock "$@"; }
on_orc() { orc lab exec n1 -- orc "$@"; }

# Follows the nodes' own events, because polling a manager would slow it down.
until_started() { # ENGINE ARGUMENT...
    local target=$(($(wc -l <"$1.starts") + 100))
    "on_$1" service "${@:2}" || return
    for _ in {1..6000}; do
        [ "$(wc -l <"$1.starts")" -lt $target ] || [ "$("on_$1" service ls --format '{{.Replicas}}')" != 100/100 ] || return 0
        sleep 0.05
    done
    return 1
}

part_swarm() {
    local engine node
    start_swarm
    create_lab 3 0
    for node in 1 2 3; do
        orc lab exec n$node -- orc import - $IMAGE </run/images/busybox.tar >log
        orc lab exec n$node -- orc events --filter event=start >>orc.starts 2>events.log &
        docker -H unix:///run/d$node.sock events --filter event=start >>docker.starts 2>events.log &
    done
    for _ in {1..3}; do
        for engine in orc docker; do
            sleep 10
            sync
            measure $engine-start until_started $engine create --detach --no-resolve-image --name s --replicas 100 --stop-signal KILL --update-parallelism 10 $IMAGE sleep 9999
            sleep 3
            measure $engine-update until_started $engine update --detach --no-resolve-image --env-add A=1 s
            measure first on_$engine service rm s
        done
        # Swarm takes longer to remove its containers.
        sleep 20
    done
    ratio 'start of 100 replicas on 3 nodes: Swarm / orc' '>= 5' docker-start orc-start
    ratio 'rolling update of them, ten at a time: Swarm / orc' '>= 5' docker-update orc-update
    measure first orc lab rm
    for node in 1 2 3; do stop_docker /run/d$node.pid; done
}

# shellcheck disable=SC2016 # It is an awk program.
sent_bytes() { orc lab exec n1 -- awk '$1 == "eth0:" { print $10 }' /proc/net/dev; }

part_spread() {
    local before
    create_lab 1 9
    head -c 200M /dev/urandom >large
    cp /run/images/busybox.tar image.tar
    tar --append --file image.tar large
    on_orc import - large:1 <image.tar >log
    before=$(sent_bytes)
    measure spread on_orc service create --mode global --no-resolve-image large:1 sleep 9999
    figure 'a new 200 MB image on 10 nodes: copies that the first node sends' \
        "$(awk "BEGIN { printf \"%.1f\", ($(sent_bytes) - $before) / $(on_orc save large:1 | wc -c) }")" '' '<= 3' 'bytes on its interface / size of the image'
    measure first orc lab rm
}
