# shellcheck shell=bash
# The parts of run.sh. Each gets a new daemon, and times whole commands in alternating rounds.
set -euo pipefail
DISK=/run/compat

# What tests/compat/host.sh calls.
run_scenarios() {
    ln -s /run/orc-binary /usr/local/bin/orc
    ip link set lo up
    mkdir -p "$HOME/project" && cd "$HOME/project"
    echo services: >compose.yaml
    printf '  s%d: {image: busybox, command: sleep 9999}\n' {1..100} >>compose.yaml
    for part in $SETUP; do
        export ORC_DATA_ROOT=$DISK/$part
        measure import orc import /run/images/busybox.tar busybox
        "part_$part"
        measure stop orc daemon stop
    done
}

# shellcheck disable=SC2120 # pull.sh passes it.
start_docker() { # [DATA_ROOT]
    dockerd --data-root "${1:-$DISK/docker}" &>dockerd.log &
    timeout 60 sh -c 'until docker version; do sleep 0.2; done' &>log || { cat dockerd.log; exit 1; }
    measure import docker import /run/images/busybox.tar busybox
}

# shellcheck disable=SC2120 # swarm.sh passes it.
stop_docker() { # [PID_FILE]
    pid=$(cat "${1:-/run/docker.pid}")
    kill "$pid" && wait "$pid"
}

# Each command has the host to itself: engines clean up in the background.
alone() {
    sleep 0.1
    measure "$@"
}

# The PSS in MiB of all processes of some programs, once they are idle.
memory() { # PROGRAM...
    sleep 12
    for program; do
        find -L /proc/[0-9]*/exe -maxdepth 0 -samefile "$(command -v "$program")" -printf '%h/smaps_rollup\n' 2>/dev/null || true
    done | xargs cat | awk '$1 == "Pss:" { sum += $2 } END { printf "%.1f", sum / 1024 }'
}

part_memory() {
    local programs=(dockerd containerd containerd-shim-runc-v2) own=() peer=()
    measure first orc up -d
    own[0]=$(memory orc)
    measure first orc down -t 0
    own[1]=$(memory orc)
    start_docker
    measure first docker compose up -d
    peer[0]=$(memory "${programs[@]}")
    measure first docker compose down -t 0
    peer[1]=$(memory "${programs[@]}")
    stop_docker
    figure 'memory with 100 containers: Docker / orc' "$(quotient "${peer[0]}" "${own[0]}")" x '>= 8' "${peer[0]} / ${own[0]} MiB"
    figure 'memory after removing them: Docker / orc' "$(quotient "${peer[1]}" "${own[1]}")" x '>= 4' "${peer[1]} / ${own[1]} MiB"
}

part_run() {
    mkdir -p $DISK/bundle/rootfs
    tar --extract --file /run/images/busybox.tar --directory $DISK/bundle/rootfs
    crun spec
    jq '.process += {terminal: false, args: ["true"]}' config.json >$DISK/bundle/config.json
    start_docker
    for round in {1..21}; do
        alone crun crun run --bundle $DISK/bundle "round$round"
        alone orc orc run --rm busybox true
        alone docker docker run --rm busybox true
    done
    crun --version | sed -n 1p
    dockerd --version
    ratio 'run --rm true: orc / bare crun' '<= 0.5' orc crun
    ratio 'run --rm true: Docker / orc' '>= 30' docker orc
    stop_docker
    for round in {1..3}; do
        alone crun-many xargs -a <(seq 200) -I{} crun run --bundle $DISK/bundle many
        alone orc-many xargs -a <(seq 200) -I{} orc run --rm busybox true
    done
    ratio '200 runs back to back: orc / bare crun' '<= 0.8' orc-many crun-many
}

part_attach() {
    mkdir $DISK/output
    head -c 200000000 /dev/urandom >$DISK/output/random
    head -c 150000000 /dev/urandom | base64 >$DISK/output/text
    start_docker
    local file driver
    for case in random:json-file text:json-file random:none; do
        IFS=: read -r file driver <<<"$case"
        for _ in {1..3}; do
            for engine in orc docker; do
                alone "$engine-$case" bash -o pipefail -c \
                    "$engine run --rm --log-driver $driver -v $DISK/output:/output busybox cat /output/$file | cmp - $DISK/output/$file"
            done
        done
        ratio "200 MB of $file output into a pipe, with the log driver $driver: Docker / orc" '>= 1' "docker-$case" "orc-$case"
    done
    stop_docker
}

part_compose() {
    start_docker
    for _ in {1..3}; do
        for engine in orc docker; do
            sync
            alone $engine-up $engine compose up -d
            [ "$($engine ps -q | wc -l)" = 100 ]
            alone $engine-down $engine compose down -t 0
            sleep 1
        done
    done
    docker compose version
    ratio 'up -d of 100 services: Docker Compose / orc' '>= 25' docker-up orc-up
    ratio 'down -t 0 of them: Docker Compose / orc' '>= 25' docker-down orc-down
    stop_docker
}

one_more() { # NAME
    sync
    for _ in {1..21}; do
        alone "$1-run" orc run --rm busybox true
        alone "$1-exec" orc exec first true
        alone "$1-port" orc run --rm -p 8080:80 busybox true
    done
}

part_scale() {
    measure first orc run -d --name first busybox sleep 9999
    one_more empty
    for number in {0..299}; do measure fill orc network create "n$number"; done
    for number in {1..999}; do
        measure fill orc commit --pause=false --change "LABEL number=$number" first "image$number"
        measure fill orc run -d --network "n$((number % 300))" -p $((10000 + number)):80 "image$number" sleep 9999
    done
    [ "$(orc ps -q | wc -l) $(orc images -q | sort -u | wc -l)" = '1000 1000' ]
    figure 'memory of a full host' "$(memory orc)" MiB '' '1,000 containers, ports and images, and 300 networks'
    one_more full
    ratio 'run: full host / empty host' '<= 1.5' full-run empty-run
    ratio 'exec: full host / empty host' '<= 1.5' full-exec empty-exec
    ratio 'run -p: full host / empty host' '<= 1.5' full-port empty-port
    orc ps -q | xargs orc rm -f >log
}

part_cycles() {
    local memory=() descriptors=() count
    for count in 1000 9000; do
        seq $count | xargs -P4 -I{} orc run --rm -p 80 busybox true
        memory+=("$(memory orc)")
        descriptors+=("$(find "/proc/$(cat /run/orc/orc.lock)/fd" -type l | wc -l)")
    done
    figure 'memory after 10,000 runs' "${memory[1]}" MiB '' "${memory[0]} MiB after 1,000"
    figure "the daemon's descriptors after 10,000 runs" "${descriptors[1]}" '' '' "${descriptors[0]} after 1,000"
}
