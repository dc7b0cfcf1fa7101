# shellcheck shell=bash
# The functions that data.rs calls on a node. They need $SOURCE and restic's variables.
set -o pipefail
shopt -s inherit_errexit nullglob
# shellcheck source=tests/transcript/helpers.sh
. "$SOURCE/tests/transcript/helpers.sh"

# The files of the PostgreSQL image, which read a data directory without orc.
READER=/orc/reader

await() { retry "$@" >/dev/null 2>&1 || retry "$@"; }
arm() { install -D /dev/null "/orc/run/failpoints/$1"; }
armed() { ls /orc/run/failpoints; }
# A killed daemon leaves its lock behind.
restic() { command restic --no-cache --no-lock --quiet "$@"; }

set_up() {
    echo password >"$RESTIC_PASSWORD_FILE"
    orc tag "$(orc load -i "$SOURCE/target/vm/images/postgres.tar" | grep -o 'sha256:.*')" example/postgres
    mkdir $READER
    orc create --name reader example/postgres
    orc export reader | tar -xC $READER
    orc rm reader
}

runs() { # PROJECT CONTAINERS
    local id count=0
    orc compose -p "$1" ps -a
    for id in $(orc compose -p "$1" ps -q); do
        orc exec "$id" true || return
        count=$((count + 1))
    done
    [ $count = "$2" ]
}

project_in() {
    [ ! -e "$1/compose.yaml" ] || env -C "$1" orc compose config --format json 2>/dev/null | jq -r .name
}

# restic names a snapshot's file after its ID.
backups() {
    [ ! -d "$RESTIC_REPOSITORY/snapshots" ] || find "$RESTIC_REPOSITORY/snapshots" -printf '%f\n' | matching -xE '[0-9a-f]{64}'
}

# Prints the name and the rows of a directory below $READER.
rows_in() {
    local name=${1##*/} rows=
    if [ -e "$1/PG_VERSION" ]; then
        rm -f "$1/postmaster.pid"
        chmod a+x $READER/out "${1%/*}"
        rows=$(echo 'select n from rows order by id' |
            unshare --ipc chroot --userspec 999:999 $READER /usr/lib/postgresql/15/bin/postgres --single -F \
                -c dynamic_shared_memory_type=mmap -c log_min_messages=fatal -D "${1#"$READER"}" postgres |
            sed -n 's/.* n = "\([0-9]*\)".*/\1/p')
    elif [ -e "$1/rows" ]; then
        rows=$(cat "$1/rows")
    fi
    # A backup has a path as one percent-encoded name.
    name=${name##*%2F}
    echo "${name#shop_} ${rows//$'\n'/ }"
}

read_backup() {
    local directory
    quiet restic restore "$1" --exclude /images --target $READER/out
    find $READER/out '(' -name rows -o -name postgresql.conf ')' -printf '%h\n' >$READER/found
    while read -r directory; do rows_in "$directory"; done <$READER/found
    rm -r $READER/out
}

take_set_aside() { # KIND [--cluster]
    local volume
    for volume in $(orc volume ls -q "${@:2}" | matching "\.$1-"); do
        mkdir -p $READER/out/volume
        orc volume export "$volume" 2>/dev/null | tar --numeric-owner -xC $READER/out/volume
        rows_in $READER/out/volume
        rm -r $READER/out
        quiet orc volume rm "${@:2}" "$volume"
    done
}

copies() { orc volume ls --cluster --format '{{.Name}} {{.State}} {{.Node}} {{.NodeStatus}}'; }
database_node() { copies | awk '/^shop_pg bound/ {print $3}'; }

# The list of volumes warns about each node that does not.
nodes_respond() {
    # An interrupted restore pauses the standby copies, with a warning.
    [ "$(orc node ls --format '{{.Status}}' | sort -u)" = Ready ] && [ -z "$(copies 2>&1 >/dev/null | sed '/restore of backup .* has not finished/d')" ]
}

is_copied_after() {
    curl -s --unix-socket /orc/run/orc.sock http://orc/orc/v1/cluster/standbys |
        jq -e --argjson time "$1" '.[] | select(.volume == "shop_pg").copies[0].time | sub("\\..*"; "Z") | fromdate > $time'
}

# Prints the worker with the database, once its standby copy has every write.
prepare_failover() {
    await is_copied_after "$(date +%s)"
    if [ "$(database_node)" = n1 ]; then
        # While its node is up, this moves the volume.
        quiet orc volume failover shop_pg
        await is_copied_after "$(date +%s)"
    fi
    database_node
}

fail_over() { # LOST_NODE [FAILPOINT]
    await has "^shop_pg bound $1 down" copies
    if [ $# = 1 ]; then
        orc volume failover shop_pg
    else
        arm "$2"
        # The leader finishes it, whether or not the client waits for that.
        orc volume failover shop_pg || true
        await test ! -e "/orc/run/failpoints/$2"
    fi
    await has "^shop_pg bound n[^${1#n}] ready" copies
}
