# shellcheck shell=bash
# Sourced by the scenarios that run probe.sh. It prepares the throwaway host, once, and the scenario's directory.

prepare_host() {
    mkdir -p /tmp/observe/{probe,step} /dev/made
    printf 'FROM probe\nRUN /probe/probe.sh\n' >/tmp/observe/step/Dockerfile
    mknod -m 666 /dev/made/spare c 60 0
    mknod -m 600 /dev/console c 1 3
    for last in 7 8 9; do ip address add 10.99.0.$last/24 dev eth0; done
    printf 'nameserver 10.99.0.2\nsearch lan\noptions attempts:1\n' >/etc/resolv.conf
    read -r _ < <(setsid python3 /run/compat/upstream.py 3>&- 2>/dev/null </dev/null)
    cp /run/compat/probe.sh /tmp/observe/probe
    readlink /proc/self/ns/* >/tmp/observe/probe/host
    docker build --quiet --tag probe --file - /tmp/observe >/dev/null <<<"FROM $IMG
        RUN echo app:x:1000:1000::/home/app:/bin/sh >>/etc/passwd && printf 'app:x:1000:\nvideo:x:44:app\naudio:x:29:\n' >>/etc/group
        RUN mkdir -p -m 750 /home/app /data && chown app:app /home/app /data
        COPY --chmod=755 probe /probe
        CMD [\"/probe/probe.sh\"]"
    {
        sed -E '1d; s/^Max (.{21}) +([^ ]+) +([^ ]+).*/limit \1 \2 \3/' /proc/self/limits | tr -s ' '
        echo "cpus $(nproc)"
        echo "oom_score_adj $(cat /proc/self/oom_score_adj)"
    } >/tmp/observe/inherited
}

# facts COMMAND...: runs a command that runs the probe, and prints the facts without what differs between hosts or runs.
facts() {
    if ! "$@" &>/tmp/observe/output </dev/null; then
        echo failed
        cat /tmp/observe/output >&2
        return
    fi
    tr -d '\r' </tmp/observe/output | sed -nE 's/^(#[0-9]+ [0-9.]+ )?@ //p' | mask | tr '\t' ' ' |
        sed -E 's/\b172\.[0-9]+\.[0-9]+\.1\b/<gateway>/; s/\b172(\.[0-9]+){3}\b/<address>/; s/\bfd[0-9a-f]{2}:[0-9a-f:]+/<address6>/; s/ +$//' |
        grep --invert-match --line-regexp --fixed-strings --file=/tmp/observe/inherited >/tmp/observe/all
    sed -E "$(deliberate "$@")" /tmp/observe/all
}

# Prints a sed script that hides the differences in the manual's row `What a container has in addition`.
deliberate() {
    has() { grep -q "^$1" /tmp/observe/all; }
    echo '/^hosts .*\.docker\.internal$/d'
    if [ "${2:-}" = build ]; then
        echo '/^(mount|may write to) .etc.(hosts|resolv.conf)|^fd 0|^sysctl net.ipv4.(ip_unpriv|ping)|^oom_score_adj|^node in .dev.shm/d'
        echo '/^hosts /{/extra/!d}; /^mount /{s/ (tmpfs|overlay) / /; s/,no(dev|exec)//g; s/ master//}'
    elif [[ $* == 'docker exec'*--privileged* ]]; then
        echo '/^Seccomp|^may (mount|create a user namespace)/d'
    fi
    if has 'host name compat' && ! has 'namespace net of the host'; then
        echo '/^(env HOSTNAME|hostname file|hosts <address|name compat)/d'
    elif has 'namespace net of the host' && has 'hosts .* \(extra\|nas\)$'; then
        echo '/^hosts /{/extra|nas/!d}; /^name compat/d; s/<gateway>/127.0.0.1/'
    fi
}

# The facts of a plain container, and of a plain build step.
plain() {
    [ -e "/tmp/observe/$1" ] || case $1 in
    run) facts docker run --rm probe ;;
    build) facts docker build --no-cache --progress plain /tmp/observe/step ;;
    esac >"/tmp/observe/$1"
    cat "/tmp/observe/$1"
}

# observe run|build COMMAND...: prints how the facts differ from the plain ones.
observe() {
    facts "${@:2}" >/tmp/observe/facts
    if [ "$(cat /tmp/observe/facts)" = failed ]; then
        echo failed
    else
        plain "$1" | diff --old-line-format='- %L' --new-line-format='+ %L' --unchanged-line-format= - /tmp/observe/facts || true
    fi
}

# peer OPTION...: starts the container whose namespaces and volumes a case shares.
peer() {
    docker run --detach --name peer --hostname peer-host --ipc shareable --volume /shared "$@" probe sleep 600 >/dev/null
    docker exec peer touch /dev/shm/peer
}

# Runs the project's service `main` to its end, and prints its output.
up() {
    docker compose up --detach && docker wait project-main-1 && docker logs project-main-1
}

[ -e /tmp/observe ] || prepare_host
mkdir -m 751 directory
echo text >file
