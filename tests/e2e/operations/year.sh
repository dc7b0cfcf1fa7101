#!/bin/bash
# A year on three nodes with small disks and PostgreSQL under load: $DEPLOYS deployments of a new image, weekly prunes,
# five weeks switched off, a replaced node, and a restore from a month-old backup. Only orc's clock is moved.
# No acknowledged row may be lost, and the use of disk and memory must level off.
# shellcheck source=tests/e2e/project/lib.sh
source "$SOURCE/tests/e2e/project/lib.sh"
deploys=${DEPLOYS:-12} disk_mib=450 day=0 pruned=0 off=0
export ORC_CLOCK_OFFSET_FILE=$PWD/clock PGCONNECT_TIMEOUT=3 PGPASSWORD=secret PGUSER=postgres

set_clock() { echo $(((day + off) * 86400)) >clock; }
disk() { echo "$ORC_DATA_ROOT/labs/lab/nodes/$1/data"; }
new_disk() {
    quiet lab kill "$1"
    umount --quiet "$(disk "$1")" || true
    mount -t tmpfs -o size=${disk_mib}m,mode=711 tmpfs "$(disk "$1")"
    quiet lab start "$1"
}
join() { quiet "$1" orc swarm join --token "$(orc swarm join-token -q worker)" "$PGHOST"; }
all_ready() { expect 'Ready Ready Ready' eval "orc node ls --format '{{.Status}}' | xargs"; }
# A step of weeks skips the days on which nodes would have renewed their certificates.
is_renewed() { head -n 1 "$(disk "$1")/cluster/member.json" | jq -r .welcome.answer.chain | openssl x509 -checkend $(((day + off + 1) * 86400)); }
await_renewal() {
    for node in n1 n2 n3; do retry is_renewed $node; done
    retry orc compose exec db true
}
sql() { timeout 10 psql -qAtc "$1"; }

load() {
    for batch in $(seq 100000); do
        [ ! -e stop ] || return 0
        if sql "insert into rows select $batch from generate_series(1, 10)" 2>/dev/null; then echo "$batch|10" >>acknowledged; fi
        sleep 0.5
    done
}

has_more_rows() { [ "$(wc -l <acknowledged)" -gt "$1" ]; }
check_rows() {
    retry has_more_rows "$(wc -l <acknowledged)" || fail "day $day: writes are not accepted"
    sort acknowledged >expected
    retry eval "sql 'select batch, count(*) from rows group by batch' >stored"
    [ -z "$(sort stored | comm -13 - expected)" ] || fail "day $day: rows were lost"
}

deploy() {
    echo "$day" >shop/web/version
    head -c 4000000 /dev/urandom >shop/web/assets
    quiet orc up --cluster --build --wait --wait-timeout 120 "$@" || fail "day $day: up"
    expect "$day" curl -sS --max-time 5 "$PGHOST:8000/version"
}

# Records the MiB on each disk without the volumes, and of each daemon's own memory.
prune() {
    for node in n1 n2 n3; do
        retry $node orc system prune -af --volumes
        retry $node orc volume prune -af
        # shellcheck disable=SC2016 # The node's shell expands it.
        echo "$day $node $(du -smx --exclude=volumes "$(disk $node)" | cut -f 1)" \
            "$($node sh -c 'grep RssAnon /proc/$(orc daemon status | grep -oP "pid \K\d+")/status' | awk '{print int($2 / 1024)}')" >>usage
    done
    pruned=$day
}

switch_off() {
    quiet lab kill n1 n2 n3
    off=35
    set_clock
    quiet lab start
}

replace_node() {
    local old new=n2
    old=$(orc volume ls --cluster --format '{{.Name}} {{.Node}}' | sed -n 's/^shop_db //p')
    [ "$old" = n3 ] || new=n3
    quiet orc node update --availability drain "$old"
    for volume in $(orc volume ls --cluster --format '{{.Name}} {{.Node}}' | sed -n "s/ $old$//p"); do quiet orc volume move "$volume" $new; done
    new_disk "$old"
    quiet orc node rm --force "$old"
    join "$old"
}

back_up() { quiet orc swarm backup "$PWD/backup"; }
restore() {
    new_disk n1
    quiet orc swarm recover --from "$PWD/backup"
}

clean_up() {
    touch stop
    wait
    for node in n1 n2 n3; do
        [ "$1" = 0 ] || tail -n 15 "$(disk $node)/daemon.log" >&2
        lab kill $node && umount "$(disk $node)"
    done >/dev/null
    quiet lab rm
}

put compose.yaml <<'EOF'
x-on-workers: &workers {placement: {constraints: [node.role==worker]}}
services:
  db:
    image: example/postgres
    restart: always
    environment: {POSTGRES_PASSWORD: secret}
    ports: ["5432:5432"]
    volumes: [db:/var/lib/postgresql/data]
    deploy: *workers
  web: {build: web, scale: 2, restart: always, stop_signal: KILL, ports: ["8000:80"]}
  archive: {image: "example/busybox:1", command: sleep 1d, stop_signal: KILL, volumes: [archive:/data], deploy: *workers}
volumes: {db: , archive: }
EOF
printf 'FROM scratch\nCOPY . /\nCMD ["/busybox", "httpd", "-f"]\n' | put web/Dockerfile
cp /bin/busybox shop/web
set_clock
quiet lab create --no-cluster --managers 1 --workers 2
trap 'clean_up $?' EXIT
for node in n1 n2 n3; do new_disk $node; done
ENTER='orc lab exec n1 --'
quiet orc swarm init
PGHOST=$(orc info --format '{{.Swarm.NodeAddr}}')
export ENTER PGHOST
join n2
join n3
quiet orc import "$SOURCE/target/images/busybox.tar" "$I"
orc tag "$(orc load -qi "$SOURCE/target/vm/images/postgres.tar" | grep -o 'sha256:.*')" example/postgres
deploy
# This service stays stopped for the whole year.
orc compose exec archive sh -c 'echo kept >/data/row'
quiet orc compose stop archive
retry sql 'create table rows (batch integer)'
touch acknowledged
load &

events=([30]=switch_off [60]=replace_node [90]=back_up [120]=restore)
for number in $(seq "$deploys"); do
    day=$((number * 365 / deploys))
    set_clock
    await_renewal
    for due in "${!events[@]}"; do
        [ "$due" -le $day ] || continue
        echo "day $day: ${events[due]}"
        "${events[due]}"
        unset "events[due]"
        await_renewal
        check_rows
    done
    all_ready
    deploy web db
    if [ $((day - pruned)) -ge 7 ]; then
        prune
        check_rows
    fi
done
quiet orc compose start archive
expect kept orc compose exec archive cat /data/row
for node in n1 n2 n3; do quiet $node orc system check --quick; done
echo "$deploys deployments, $(wc -l <acknowledged) acknowledged transactions"

# No daemon restarts after day 120. The raft log and its copy in memory grow until the next snapshot, so peaks are compared.
awk '$1 > 182 {
    half = $1 > 274; if ($3 > disk[$2, half]) disk[$2, half] = $3; if ($4 > memory[$2, half]) memory[$2, half] = $4; nodes[$2]
} END {
    for (n in nodes) {
        printf "%s, peaks of the third and fourth quarter: disk %d and %d MiB, memory %d and %d MiB\n", n, disk[n, 0], disk[n, 1], memory[n, 0], memory[n, 1]
        if (!memory[n, 1] || disk[n, 1] > disk[n, 0] + 32 || memory[n, 1] > memory[n, 0] + 32) grew = 1
    }
    exit grew
}' usage || fail "usage does not level off: $(cat usage)"
