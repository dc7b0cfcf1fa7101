#!/bin/bash
# Takes one application through deploy, change, crash, failed update, drain, rollback, handover and `down`,
# once from one host and once from three nodes. After each step it writes a record, and counts all of them.
# On the cluster, the containers must also observe what they did on the host.
#
#   run.sh NAME
#
# NAME/checks.sh defines `prepare`, `write NUMBER`, `count`, `version` and `crash`. The Compose file takes
# its version from $V, and its update fails if $BROKEN is set.
# shellcheck source=tests/e2e/project/lib.sh
source "$SOURCE/tests/e2e/project/lib.sh"
name=$1

import() { quiet orc import "${@:2}" "$SOURCE/target/images/$1.tar" "example/$1"; }
deploy() { quiet orc up --build --wait --wait-timeout 240 "$@" || fail "up $*"; }

# What each running container sees of its configuration.
observe() {
    local container
    for container in $(orc compose ps --format '{{.Name}}' | sort); do
        echo "${container#"$name-$place-"}"
        orc exec "$container" sh -c 'id; pwd; env | grep -v ^HOSTNAME= | sort; ls /run/secrets 2>/dev/null; true'
    done
}

check() { # STEP VERSION
    records=$((records + 1))
    retry write "$records" || fail "$1: cannot write"
    expect "$records" count
    expect "$2" version
    [ -e "observed-$2" ] || observe >"observed-$2"
    expect "$(cat "observed-$2")" observe
    echo "$name on $place: $1: $records records, version $2"
}

# shellcheck source=/dev/null
source "$SOURCE/tests/apps/$name/checks.sh"
prepare
for place in host cluster; do
    if [ $place = host ]; then here=--no-cluster there=--cluster; else here=--cluster there=--no-cluster; fi
    project "$name-$place"
    at cp -r "$SOURCE/tests/apps/$name/." .
    export V=1
    records=0
    deploy $here
    check deploy 1
    V=2
    deploy
    check change 2
    crash
    check crash 2
    if V=3 BROKEN=1 orc up --build --wait --wait-timeout 240 >/dev/null 2>&1; then fail 'a broken update gave exit 0'; fi
    check 'failed update' 2
    deploy
    if [ $place = cluster ]; then
        for node in n1 n2 n3; do
            drain $node
            check "drain of $node" 2
        done
    fi
    quiet orc compose rollback --wait --wait-timeout 240 1 || fail rollback
    check rollback 1
    deploy $there
    check handover 2
    quiet orc down -v $there
    expect '' orc compose ls -aq
done
