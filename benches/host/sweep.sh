# shellcheck shell=bash disable=SC2016 # Another shell expands the commands.
# The part `sweep`: commands that orc shares with Docker, Compose and kubectl, on small and large inputs, locally and
# over SSH. The log has every ratio, and the report the five worst.

# COMMAND and PREPARATION are lines for bash, in which $E is the client and $N the round.
sweep() { # TITLE COMMAND [PREPARATION]
    local name=sweep$((++swept)) engine round
    for round in 1 2 3; do
        for engine in orc "${PEER,}"; do
            measure first env E="$engine $CLIENT_FLAGS" ENGINE="$engine" N="$swept$round" bash -ec "${3:-}"
            alone "$engine-$name" env E="$engine $CLIENT_FLAGS" ENGINE="$engine" N="$swept$round" bash -eo pipefail -c "$2"
        done
    done
    ratio "$1${CLIENT_FLAGS:+, over SSH}: $PEER / orc" '>= 2' "${PEER,}-$name" orc-$name | tee -a sweep.figures | sed 's/^figure/sweep/'
}

sweep_files() {
    local out='$DISK/copies/$N-$ENGINE'
    sweep 'cp of a small file into a container' '$E cp compose.yaml idle:/tmp'
    sweep 'cp of a small file out of it' "\$E cp idle:/etc/passwd $out"
    sweep 'cp of a tree of programs out of it' "\$E cp large:/usr/lib $out"
    sweep 'cp of that tree into a container' '$E cp $DISK/tree idle:/$N'
    sweep 'save of a small image' "\$E save -o $out busybox"
    sweep 'save of a large image' "\$E save -o $out python"
    sweep 'load of a large image' '$E load -i $DISK/unique.tar' 'fresh_image $ENGINE; $ENGINE save -o $DISK/unique.tar fresh$N; $ENGINE rmi fresh$N'
    sweep 'export of a large container' "\$E export -o $out large"
    sweep 'logs of a million lines' "\$E logs talker >$out"
}

sweep_queries() {
    for query in version info ps images 'volume ls' 'network ls' 'inspect idle' 'exec idle true' 'run --rm busybox true' \
        'logs --tail 10 talker' 'compose ps' 'compose up -d' 'compose exec -T s1 true' 'compose logs'; do
        sweep "$query, beside 100 containers" "\$E $query"
    done
}

sweep_locally() {
    for query in 'top idle' 'diff large' 'history python' 'system df' 'stats --no-stream' 'compose ls' 'compose config' \
        'compose top' 'compose images' 'compose restart -t 0 s1' 'compose run --rm s1 true' 'restart -t 0 idle'; do
        sweep "$query, beside 100 containers" "\$E $query"
    done
    sweep 'logs --since of a million lines' '$E logs --since 1s talker'
    sweep 'logs --until of a million lines' '$E logs --until 2020-01-01 talker'
    sweep 'pause and unpause' '$E pause idle; $E unpause idle'
    sweep 'network create and rm' '$E network create n$N; $E network rm n$N'
    sweep 'volume create and rm' '$E volume create v$N; $E volume rm v$N'
    sweep 'commit of a container with trees of programs' '$E commit c$N' '$E create --name c$N busybox true; $E cp $DISK/tree c$N:/$N'
    sweep 'import of a large image' '$E import $DISK/unique.tar i$N' 'fresh_archive'
    sweep 'rmi of a large image' '$E rmi fresh$N' 'fresh_image $ENGINE'
    sweep 'push of a large image' '$E push localhost:5000/fresh$N' 'fresh_image $ENGINE; $E tag fresh$N localhost:5000/fresh$N'
}

sweep_watch() {
    local engine watchers=()
    for engine in orc docker; do
        mkdir -p "$DISK/watch-$engine/src"
        printf 'FROM busybox\nCOPY src /src\nCMD ["httpd", "-f", "-h", "/src"]\n' >"$DISK/watch-$engine/Dockerfile"
        echo "services: {web: {build: ., stop_signal: KILL, ports: ['$(watch_port $engine):80'],
            develop: {watch: [{action: sync, path: src, target: /src}]}}}" >"$DISK/watch-$engine/compose.yaml"
        $engine compose --project-directory "$DISK/watch-$engine" watch &>watch-$engine.log &
        watchers+=($!)
        timeout 60 sh -c "until grep -qi 'watch enabled' watch-$engine.log; do sleep 0.1; done" || { cat watch-$engine.log; exit 1; }
    done
    sweep 'watch, until a changed file is served' 'echo $N >$DISK/watch-$ENGINE/src/f; until_served $(watch_port $ENGINE) $N' 'sleep 1'
    kill "${watchers[@]}"
    wait "${watchers[@]}" || true
}

watch_port() { if [ "$1" = orc ]; then echo 8083; else echo 8084; fi; }

until_served() { # PORT TEXT
    for _ in {1..1000}; do
        [ "$(curl -s --max-time 1 "http://127.0.0.1:$1/f")" != "$2" ] || return 0
        sleep 0.01
    done
    return 1
}

# Each engine is a cluster of one node.
sweep_swarm() {
    measure first orc swarm init --advertise-addr 127.0.0.1
    measure first docker swarm init --advertise-addr 127.0.0.1:2378 --listen-addr 127.0.0.1:2378 --data-path-port 4790
    echo 'services: {web: {image: busybox, command: sleep 9999, stop_signal: KILL, environment: {V: $N}}}' >stack.yaml
    local deploy='$E stack deploy --detach=false --resolve-image never -c stack.yaml app'
    for engine in orc docker; do measure first env E=$engine N=0 bash -c "$deploy"; done
    sweep 'stack deploy with a change' "$deploy"
    sweep 'up with a change on a cluster, against stack deploy' \
        "if [ \$ENGINE = orc ]; then orc up -d --wait --cluster -f stack.yaml -p other; else $deploy; fi" \
        '[ $ENGINE != orc ] || N=0 orc up -d --wait --cluster -f stack.yaml -p other'
    for query in 'node ls' 'service ls' 'service ps app_web' 'stack ps app'; do sweep "$query" "\$E $query"; done
    sweep 'secret create and rm' '$E secret create s$N stack.yaml; $E secret rm s$N'
    measure first docker swarm leave --force
}

# Both clients use orc's API server.
sweep_kubectl() {
    local PEER=kubectl PATH=$DISK/bin:$PATH count
    orc kube config >kubeconfig
    for count in 1 100; do
        local write="printf -- \"---\\n{apiVersion: v1, kind: ConfigMap, metadata: {name: \$ENGINE-\$N-%d}}\\n\" {1..$count} >objects.yaml"
        sweep "apply of ConfigMaps, $count in a file" '$E apply --kubeconfig kubeconfig -f objects.yaml' "$write"
        sweep "delete of ConfigMaps, $count in a file" '$E delete --kubeconfig kubeconfig -f objects.yaml' "$write; orc apply -f objects.yaml"
    done
    measure first orc swarm leave --force
}

# A large root file system that no engine has seen.
fresh_archive() {
    cp /run/images/python.tar "$DISK/unique.tar"
    echo "$EPOCHREALTIME" >stamp
    tar --append --file "$DISK/unique.tar" stamp
}

fresh_image() { # ENGINE
    fresh_archive
    "$1" import "$DISK/unique.tar" "fresh$N"
}

part_sweep() {
    local swept=0 CLIENT_FLAGS='' PEER=Docker
    export DISK
    export -f fresh_archive fresh_image watch_port until_served
    mkdir "$DISK"/{copies,tree}
    tar --extract --file /run/images/python.tar --directory "$DISK/tree" ./usr/lib
    configure_ssh
    start_registry
    start_docker
    for engine in orc docker; do
        measure first $engine import /run/images/python.tar python
        measure first $engine compose up -d
        measure first $engine run -d --name idle busybox sleep 9999
        measure first $engine run -d --name large python sleep 9999
        measure first $engine run --name talker busybox seq 1000000
    done
    sweep_files
    sweep_queries
    sweep_locally
    CLIENT_FLAGS='--host ssh://server'
    sweep_files
    sweep_queries
    CLIENT_FLAGS=
    sweep_watch
    for engine in orc docker; do $engine ps -aq | xargs $engine rm -f >log; done
    sweep_swarm
    sweep_kubectl
    sort -t '|' -k3 -g sweep.figures | sed -n 1,5p
    stop_docker
    # shellcheck disable=SC2154 # start_registry sets it.
    kill "$registry"
}
