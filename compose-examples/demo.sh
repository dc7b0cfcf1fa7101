#!/bin/bash
# Shows orc on this machine: the `counter` example up, its containers, its page twice, and down again; then `visits`,
# whose image orc builds; then `counter` once more, in a lab, where it grows from one host to three and keeps its data,
# also through a broken revision and its rollback.
# Keeps everything under its own roots, so that an orc that runs already is not touched.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$PWD/target/debug:$PATH"
export ORC_DATA_ROOT=$PWD/target/demo/data ORC_RUN_ROOT=/run/orc-demo ORC_CGROUP_PARENT=/orc-demo

show() {
    printf '\n\033[1m$ %s\033[0m\n' "$*"
    "$@"
}

import() { # ARCHIVE REFERENCE
    local changes=()
    while IFS= read -r line; do changes+=(--change "$line"); done <"images/$1.changes"
    orc image inspect "$2" >/dev/null 2>&1 || show orc import "${changes[@]}" "target/images/$1.tar" "$2"
}

trap 'orc daemon stop >/dev/null 2>&1 || true' EXIT
import python example/python:bookworm
import redis example/redis:7
cd compose-examples/counter
trap 'orc down -v >/dev/null 2>&1; orc daemon stop >/dev/null 2>&1 || true' EXIT
show orc up -d --wait
show orc ps
show curl -sS localhost:5000
show curl -sS localhost:5000
show orc down -v
cd ../visits
trap 'orc down -v --rmi local >/dev/null 2>&1; orc daemon stop >/dev/null 2>&1 || true' EXIT
show orc up -d --wait
show curl -sS localhost:5000
show orc down --rmi local
cd ../counter
trap 'orc lab rm --all >/dev/null 2>&1; orc daemon stop >/dev/null 2>&1 || true' EXIT
on() { show orc lab exec "$1" -- "${@:2}"; }
address() { orc lab ls --format '{{.Node}} {{.Address}}' | sed -n "s/^$1 //p"; }
show orc lab create --no-cluster --managers 1 --workers 2
show orc lab load --node n1 example/python:bookworm example/redis:7
on n1 orc up -d --wait
show curl -sS "$(address n1):5000"
show curl -sS "$(address n1):5000"
on n1 orc swarm init --name n1
token=$(orc lab exec n1 -- orc swarm join-token -q worker)
for node in n2 n3; do on $node orc swarm join --name $node --token "$token" "$(address n1)"; done
on n1 orc up --cluster -d --wait
on n1 orc up -d --wait --scale web=3
on n1 orc stack ps counter
page=$(show curl -sS "$(address n3):5000")
echo "$page"
[[ $page == *' 3 times'* ]] || { echo 'the count did not survive the move' >&2; exit 1; }
broken='services: {web: {command: python3 -c "import missing", restart: "no"}}'
if on n1 orc up -d --wait --scale web=3 -f compose.yaml -f - <<<"$broken"; then echo 'the broken revision succeeded' >&2; exit 1; fi
on n1 orc compose history
on n1 orc compose rollback --wait
on n1 orc compose data
page=$(show curl -sS "$(address n2):5000")
echo "$page"
[[ $page == *' 4 times'* ]] || { echo 'the count did not survive the rollback' >&2; exit 1; }
show orc lab rm --all
