# shellcheck shell=bash
# The part `rebuild`: one changed line in a project with 20,000 files, until the new code answers.

# The files are 2 KB pieces of Python's library, ten to a directory.
create_project() {
    mkdir -p "$DISK/app/src" && cd "$DISK/app" || return
    find /usr/lib/python3* -name '*.py' -type f -print0 | sort -z | xargs -0 cat >../text
    for package in {1..200}; do
        for module in {0..9}; do
            mkdir -p "src/p$package/m$module"
            dd if=../text bs=20480 skip=$(((package * 10 + module) % 300)) count=1 status=none | split -b 2048 - "src/p$package/m$module/"
        done
    done
    [ "$(find src -type f | wc -l)" = 20000 ]
    printf 'FROM busybox\nCOPY . /app\nCMD ["httpd", "-f", "-h", "/app/src"]\n' >Dockerfile
    # shellcheck disable=SC2016 # Compose expands it.
    echo 'services: {web: {build: ., stop_signal: KILL, ports: ["$PORT:80"]}}' >compose.yaml
    cd "$OLDPWD" || return
}

# ssh://server reaches this host with a round trip of 50 ms.
configure_ssh() {
    [ ! -e ~root/.ssh/id_ed25519 ] || return 0
    mkdir -p /run/sshd ~root/.ssh
    ssh-keygen -A >log
    ssh-keygen -q -t ed25519 -N '' -f ~root/.ssh/id_ed25519
    cp ~root/.ssh/{id_ed25519.pub,authorized_keys}
    printf '%s\n' 'StrictHostKeyChecking accept-new' "ProxyCommand python3 $DISK/delay.py 50 /usr/sbin/sshd -i -o UsePAM=no -o StrictModes=no" >~root/.ssh/config
}

redeploy() { # PORT CLIENT...
    local line=$EPOCHREALTIME
    echo "$line" >"$DISK/app/src/p1/m1/aa"
    PORT=$1 "${@:2}" compose --project-directory "$DISK/app" up --detach --build || return
    for _ in {1..1000}; do
        [ "$(curl -s --max-time 1 "http://127.0.0.1:$1/p1/m1/aa")" != "$line" ] || return 0
        sleep 0.01
    done
    return 1
}

compare_rebuilds() { # NAME TITLE CLIENT_FLAG...
    for name in first "$1" "$1" "$1"; do
        sync
        alone "orc-$name" redeploy 8081 orc "${@:3}"
        sync
        alone "docker-$name" redeploy 8082 docker "${@:3}"
    done
    ratio "one changed line in 20,000 files, $2: Docker Compose / orc" '>= 10' "docker-$1" "orc-$1"
}

part_rebuild() {
    create_project
    configure_ssh
    start_docker
    compare_rebuilds local 'on one host'
    compare_rebuilds ssh 'over SSH' --host ssh://server
    for name in first buildx buildx buildx; do
        sync
        alone "$name" redeploy 8081 docker --host unix:///run/orc/orc.sock
    done
    ratio 'the same with Docker Compose and buildx, on one host: dockerd / orc' '' docker-local buildx
    for engine in orc docker; do measure first $engine compose -p app down; done
    stop_docker
}
