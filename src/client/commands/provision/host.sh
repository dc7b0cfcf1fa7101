#!/bin/sh
# Runs as root on a node. It has to work with every release of orc, and with none.
set -eu
# Root's current context must not lead to another host.
export ORC_CONTEXT=default PATH="$PATH:/usr/local/bin"
unset ORC_HOST DOCKER_HOST DOCKER_CONTEXT
orc=$(readlink -f "$(command -v orc || echo /usr/local/bin/orc)")

fail() { echo "$*" >&2 && exit 1; }
digest() { sha256sum <"$1" | cut -d ' ' -f 1; }

probe() {
    echo "system=$(uname -sm)"
    echo "hostname=$(uname -n)"
    # The host may lack `ip`.
    echo "addresses=$(sed -n '/\/32 host LOCAL/{x;s/.* //p;};h' /proc/net/fib_trie 2>/dev/null | sort -u | tr '\n' ' ')"
    [ ! -d /run/systemd/system ] || echo systemd=true
    if [ -x "$orc" ]; then
        echo "digest=$(digest "$orc")"
        # The second line, which has the commit, replaces the first if the daemon responds.
        "$orc" --version | sed 's/^orc /version=/'
        "$orc" version --format 'version={{.Client.Version}}{{with .Client.GitCommit}}+{{.}}{{end}}' 2>/dev/null || true
        echo
        "$orc" info --format 'state={{.Swarm.LocalNodeState}} id={{.Swarm.NodeID}} address={{.Swarm.NodeAddr}}' | tr ' ' '\n'
    fi
    echo "time=$(date +%s)"
}

# Replaces the binary with standard input, once that is complete and runs here.
install() { # DIGEST
    new=$(mktemp "$orc.XXXXXX")
    trap 'rm -f "$new"' EXIT
    trap 'exit 1' HUP INT PIPE TERM
    cat >"$new"
    [ "$(digest "$new")" = "$1" ] || fail 'the upload is incomplete'
    chmod 755 "$new"
    version=$("$new" --version) || fail "the binary does not run on $(uname -sm): pass a release with --release, or a static binary with --binary"
    case $version in orc\ *) ;; *) fail 'the binary is not orc' ;; esac
    "$new" daemon run --validate >/dev/null
    if old=$("$orc" --version 2>/dev/null); then
        [ "$(printf '%s\n' "$old" "$version" | sort -V | tail -n 1)" = "$version" ] || fail "$old is newer than $version"
        # After a failed upgrade, the last one that worked stays.
        if "$orc" info >/dev/null 2>&1; then ln -f "$orc" "$orc.previous"; fi
    fi
    sync "$new"
    mv "$new" "$orc"
}

restart() {
    # A lost connection must not leave the daemon stopped.
    trap '' HUP INT PIPE
    if [ -d /run/systemd/system ] && { [ "${1-}" = enable ] || systemctl is-enabled --quiet orc.service 2>/dev/null; }; then
        "$orc" system install
    else
        "$orc" daemon restart
    fi
}

admit() {
    if [ "${SUDO_USER:-root}" != root ] && getent group orc >/dev/null; then usermod -aG orc "$SUDO_USER"; fi
}

run() { "$orc" "$@"; }

# A login script's output may lack its last newline.
echo
"$@"
