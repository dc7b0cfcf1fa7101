# shellcheck shell=bash
# The part `pull`: images of this host's own files, from a registry on loopback.
# Nothing is deleted between rounds, because ext4 then creates files several times slower.

REGISTRY=127.0.0.1:5000

push_image() { # NAME DIRECTORY...
    local directory
    {
        echo FROM busybox
        for directory in "${@:2}"; do echo "COPY $directory /opt/$directory"; done
    } >Dockerfile
    measure first orc build --file "$PWD/Dockerfile" --tag "$REGISTRY/$1" /usr
    measure first orc push "$REGISTRY/$1"
}

compare_pulls() { # NAME TITLE DIRECTORY...
    local image=$REGISTRY/$1 root peer size
    push_image "$1" "${@:3}"
    for root in "$DISK/$1"-{1..3}; do
        local orc=(env ORC_DATA_ROOT="$root/orc" ORC_RUN_ROOT="$root/run" orc)
        measure first "${orc[@]}" images
        sync
        alone "orc-$1" "${orc[@]}" pull "$image"
        measure first "${orc[@]}" daemon stop
        start_docker "$root/docker"
        sync
        alone "Docker-$1" docker pull "$image"
        stop_docker
        sync
        alone "Podman-$1" podman --root "$root/podman" --runroot "$root/podman-run" --storage-driver overlay pull --tls-verify=false "$image"
    done
    size=$(cd /usr && find "${@:3}" -type f -printf '%s\n' | awk '{ sum += $1 } END { printf "%d files, %d MB", NR, sum / 1e6 }')
    for peer in Docker Podman; do
        echo "$(ratio "pull of $2: $peer / orc" '>= 1' "$peer-$1" "orc-$1"); $size"
    done
}

# Sets `registry` to its process ID.
start_registry() {
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $DISK/registry}}, http: {addr: '$REGISTRY'}}" >registry.yaml
    docker-registry serve registry.yaml &>registry.log &
    registry=$!
    measure first curl --retry 10 --retry-connrefused "http://$REGISTRY/v2/"
}

part_pull() {
    start_registry
    podman --version
    compare_pulls large 'one layer of programs' bin
    compare_pulls small 'three layers of small files' local/lib local/node_modules share
    kill $registry
}
