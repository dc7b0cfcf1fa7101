#!/bin/bash
# Creates each Compose project in a directory on a throwaway host, with stand-in images, and reports the failures.
#
#   corpus.sh DIRECTORY [SETUP...]
#
# Run it from the root of the repository, after `make compat`. The default setups are `orc` and `docker`.
# The `docker` setup runs only the projects that failed in an earlier one, if there was one. The host
# works on a copy of DIRECTORY. These variables change what runs:
#
#   NAMES    the Compose files, as a pattern of `find -name`
#   PREPARE  runs once, such as `docker swarm init`
#   COMMAND  runs in the directory of each file, whose name is in FILE
#   CLEANUP  runs after it
#   ORC      the binary to test
set -euo pipefail

# Tags the test image with each image name, and creates the external networks and volumes.
stand_ins() {
    docker compose --file "$FILE" config --images | xargs --no-run-if-empty -n1 docker tag "$IMG"
    docker compose --file "$FILE" config --format json >/tmp/config.json
    for kind in network volume; do
        jq -r ".${kind}s[]? | select(.external) | .name" /tmp/config.json | xargs --no-run-if-empty -n1 docker $kind create
    done
}

# Creates the missing bind sources that have an extension, as empty files. Fails if there are none.
missing_files() {
    jq -r '.services[].volumes[]? | select(.type == "bind") | .source' /tmp/config.json |
        grep -Ev '^/(dev|proc|sys)/' | grep '\.[^/]*$' |
        while read -r path; do [ -e "$path" ] || install -Dv /dev/null "$path"; done | grep . >/dev/null
}

# Runs on the throwaway host, and writes `RESULT<tab>FILE<tab>ERROR` for each project.
run_projects() {
    eval "$PREPARE" >/dev/null
    while read -r path <&4; do
        cd "/run/compat/projects/$(dirname "$path")" || continue
        export FILE=${path##*/}
        stand_ins &>/dev/null
        attempt() { timeout 60 bash -c "$COMMAND" </dev/null &>/tmp/output; }
        if attempt; then
            result=created
        elif missing_files && attempt; then
            result='created after adding empty files'
        else
            result=failed
        fi
        printf '%s\t%s\t%s\n' "$result" "$path" "$(grep -Ev '^ +[0-9]* *\|' /tmp/output | tail -n1 | cut -c1-250)"
        eval "$CLEANUP" &>/dev/null
    done 4</run/compat/list >/run/compat/results
}

[ -d "${1:-}" ] || { echo "usage: $0 DIRECTORY [SETUP...]" >&2; exit 2; }
projects=$1 setups=("${@:2}")
[ $# -gt 1 ] || setups=(orc docker)
# shellcheck disable=SC2016
default='docker compose --file "$FILE" create --no-build --pull never'
PREPARE=${PREPARE:-} COMMAND=${COMMAND:-$default} CLEANUP=${CLEANUP:-clean_up}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
find "$projects" -type f -name "${NAMES:-*compose*.y*ml}" -printf '%P\n' | sort >"$work/all"

for setup in "${setups[@]}"; do
    run=$(mktemp -d "$work/run.XXXX") root=target/compat/root list=$work/all
    [ "$setup" != orc ] || root=/
    [ "$setup" != docker ] || [ ! -e "$work/failed" ] || list=$work/failed
    cp -a "$projects/." "$run/projects"
    cp tests/compat/lib.sh "$run"
    sort -u "$list" >"$run/list"
    ln -s "$(realpath "${ORC:-target/debug/orc}")" "$run/orc"
    ln -s "$(realpath target/images)" "$run/images"
    { declare -p PREPARE COMMAND CLEANUP; declare -f stand_ins missing_files run_projects; echo run_projects; } >"$run/0.scenario"
    LIMIT=3000 tests/compat/host.sh "$(realpath $root)" "$run" "$setup" </dev/null &>"$run/host.log" ||
        { cat "$run/host.log" >&2; exit 1; }
    awk -F'\t' -v setup="$setup" -v total="$(wc -l <"$run/list")" -v failed="$work/failed" '
        BEGIN { printf "" >>failed }
        $1 == "failed" { print setup ": " $2 ": " $3; print $2 >>failed }
        { count[$1]++ }
        END {
            printf "%s: %d projects", setup, total
            for (result in count) printf ", %d %s", count[result], result
            print (NR < total ? ", " total - NR " not run" : "")
        }' "$run/results"
done
