# shellcheck shell=bash
# Functions on the throwaway host. SETUP is `docker`, `engine` or `orc`; README.md explains them.

export IMG=example/busybox DOCKER_HOST=unix:///run/docker.sock NODE_PATH=/usr/local/node_modules

# api METHOD PATH [JSON [CURL_OPTION...]]: sends a request. The status goes to the transcript, the body to stdout.
api() {
    local body=/tmp/body.$BASHPID data=()
    [ -z "${3:-}" ] || data=(--header 'Content-Type: application/json' --data-binary "$3")
    : >"$body"
    curl --silent --show-error --globoff --max-time 60 --unix-socket /run/docker.sock --request "$1" "${data[@]}" "${@:4}" \
        --output "$body" --write-out 'HTTP %{http_code}\n' "http://docker/v1.51$2" >&3
    cat "$body"
}

# attempt COMMAND...: runs a command that may fail, and sets $status to its exit status.
# shellcheck disable=SC2034
attempt() {
    status=0
    "$@" || status=$?
}

# Replaces IDs and timestamps, which differ between runs.
mask() {
    sed -E 's/\b[0-9a-f]{64}\b/<id>/g; s/\b[0-9a-z]{25}\b/<id>/g; s/\b[0-9a-f]{12}\b/<short id>/g
        s/\b2[0-9]{3}-[0-9]{2}-[0-9]{2}T[0-9:.]+(Z|[+-][0-9:]{5})/<time>/g'
}

# Runs a Compose command and prints the texts of each object's events, in the order of their first appearance. Every line must be JSON.
compose_events() {
    docker compose --progress json "$@" 2>&1 >/dev/null </dev/null | sed -E 's/ [0-9a-f]{12}_/ /' | mask | jq -rs '
        map(select(.id and (.parent_id | not) and (.id | endswith("==>") | not))) | group_by(.id)[] |
        .[0].id + ": " + (map(.text + "/" + .status) | reduce .[] as $text ([]; if index([$text]) then . else . + [$text] end) | join(", "))'
}

# Runs Ansible's site.yaml in check mode, twice for real, and in check mode again. Prints a column of results for each run.
playbook() {
    local run=0 mode before
    for mode in --check '' '' --check; do
        run=$((run + 1)) before=$(managed_objects)
        ANSIBLE_PIPELINING=1 ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3 PYTHONPYCACHEPREFIX=/tmp/pycache \
            python3 -m ansible playbook --inventory localhost, --connection local site.yaml $mode "$@" </dev/null 2>&1 |
            cat >log || grep -A3 ERROR log >&2
        [ $run = 2 ] || [ "$(managed_objects)" = "$before" ] || echo "run $run changed the host"
        sed -n 's/^TASK \[\(.*\)\] .*/\1/p' log >tasks
        sed -nE 's/^(ok|changed|skipping|fatal): .*/\1/p' log | xargs printf '%-8s\n' >results.$run
    done
    paste --delimiters=' ' results.* tasks
}

managed_objects() {
    docker ps --all --no-trunc --filter label=site --format '{{.ID}} {{.State}}' | sort
    docker network ls --quiet | sort
    docker volume ls --quiet
}

# Starts a registry on 127.0.0.1:5000, unless it is running.
registry() {
    ! curl --silent --output /dev/null 127.0.0.1:5000 || return 0
    echo '{version: "0.1", http: {addr: "127.0.0.1:5000"}, storage: {filesystem: {rootdirectory: /tmp/registry}}}' >/tmp/registry.yml
    setsid docker-registry serve /tmp/registry.yml &>/tmp/registry.log 3>&- &
    eventually curl --silent --output /dev/null 127.0.0.1:5000
}

start_engine() {
    mkdir -p "$HOME"
    echo compat >/proc/sys/kernel/hostname
    rm -rf /etc/resolv.conf /etc/hosts /etc/orc /etc/docker
    echo 'nameserver 10.99.0.2' >/etc/resolv.conf
    echo '127.0.0.1 localhost compat' >/etc/hosts
    ip -batch - <<<'link set lo up
        link add eth0 type veth peer name lan0
        address add 10.99.0.2/24 dev eth0
        link set lan0 up
        link set eth0 up
        route add default via 10.99.0.1'
    if [ "$SETUP" = docker ]; then
        dockerd &>/run/compat/engine.log &
    else
        ln -sf /run/orc-binary /usr/local/bin/orc
        [ "$SETUP" = engine ] || ln -sf /run/orc-binary /usr/local/bin/docker
        ln -s orc/orc.sock /run/docker.sock
        orc daemon run &>/run/compat/engine.log &
    fi
    for _ in $(seq 1200); do
        [ ! -S /run/docker.sock ] || break
        sleep 0.05
    done
    docker import --change 'CMD ["sh"]' /run/images/busybox.tar $IMG >/dev/null
}

# Images and a Swarm, with what is in it, stay for the next scenarios of the file.
clean_up() {
    docker ps --all --quiet | xargs --no-run-if-empty docker rm --force --volumes
    docker network prune --force
    docker volume prune --all --force
}

run_scenarios() {
    set -e
    start_engine
    set +e
    local scenario used=
    for scenario in /run/compat/*.scenario; do
        [ -z "$used" ] || clean_up &>/dev/null
        used=yes
        cd / && rm -rf /tmp/project && mkdir /tmp/project && cd /tmp/project || return
        timeout --kill-after=5 "$LIMIT" bash -o pipefail -c ". /run/compat/lib.sh; . $scenario"
    done
    find /sys/fs/cgroup/freezer -mindepth 2 -name freezer.state -exec sh -c 'echo THAWED >"$0"' {} \; 2>/dev/null
    return 0
}
