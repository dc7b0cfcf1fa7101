#!/bin/bash
# PostgreSQL under pgbench and SQLite in WAL mode, with backups to a directory, or with LONG=1 to SeaweedFS.
# On a host, $BACKUPS backups are restored. On a cluster, the databases lose their node, and then all nodes.
# shellcheck source=tests/e2e/project/lib.sh
. "$SOURCE/tests/e2e/project/lib.sh"

export RESTIC_REPOSITORY=$PWD/repository RESTIC_PASSWORD_FILE=$PWD/key RESTIC_CACHE_DIR=$PWD/cache
echo password >key
# Transactions per second.
rate=15
if [ -n "${LONG:-}" ]; then
    start_s3
    BACKUPS=${BACKUPS:-20} rate=200
fi

for image in postgres flask; do
    orc tag "$(orc load -i "$SOURCE/target/vm/images/$image.tar" | grep -o 'sha256:.*')" example/$image
done
put compose.yaml <<EOF
x-orc-backup: {repository: "$RESTIC_REPOSITORY", password_file: $RESTIC_PASSWORD_FILE}
services:
  postgres:
    image: example/postgres
    environment: {POSTGRES_PASSWORD: password, PGPASSWORD: password, PGHOST: /tmp}
    volumes: [postgres:/var/lib/postgresql/data]
    deploy: {placement: {constraints: [node.role == worker]}}
  sqlite:
    image: example/flask
    user: root
    command: [sleep, 1d]
    stop_grace_period: 0s
    volumes: [./sqlite:/data]
volumes:
  postgres: {x-orc-standby: {interval: 10s}}
EOF
pg() { orc compose exec -T postgres "$@"; }
sql() { pg psql -qAtc "$1"; }
sqlite() { orc compose exec -T sqlite python3 -c "import sqlite3, time; db = sqlite3.connect('/data/db', 60, isolation_level=None); $1"; }
counts() { echo "$(sql 'select count(*) from pgbench_history') $(sqlite 'print(db.execute("select n from total").fetchone()[0])')"; }

# Each database's own check, the invariant of its transactions, and at least these numbers of them.
verify() { # POSTGRES SQLITE
    local postgres sqlite
    retry pg pg_isready
    retry sqlite pass
    pg pg_amcheck --install-missing --heapallindexed --parent-check
    prints 1 sql 'select count(distinct sum) from (select sum(abalance) from pgbench_accounts union all select sum(bbalance) from pgbench_branches
        union all select sum(tbalance) from pgbench_tellers union all select sum(delta) from pgbench_history) sums'
    prints 'ok 1' sqlite 'print(*db.execute("pragma integrity_check").fetchone(), *db.execute("select n = (select sum(n) from rows) from total").fetchone())'
    read -r postgres sqlite <<<"$(counts)"
    ((postgres >= $1 && sqlite >= $2)) || fail "$postgres and $sqlite transactions, but $1 and $2 were committed"
    echo "intact, with $postgres and $sqlite transactions"
}

up
retry pg pg_isready
quiet pg pgbench --initialize
sqlite 'db.executescript("pragma journal_mode=wal; create table rows(id integer primary key, n, data unique); create table total(n); insert into total values(0)")'
(pg pgbench --no-vacuum --client 4 --rate "$rate" --time 3600 || true) &>/dev/null &
(sqlite 'db.execute("pragma wal_autocheckpoint=50")
for _ in range(10**6):
    db.executescript("begin; insert into rows values(abs(random()) % 500, 1, randomblob(2000)) on conflict(id) do update set n = n + 1, data = excluded.data; update total set n = n + 1; commit")
    time.sleep(1 / '"$rate)" || true) &>/dev/null &
expect t sql 'select count(*) > 100 from pgbench_history'

if [ "$TARGET" = host ]; then
    if [ -n "${LONG:-}" ]; then
        # The daemon has the project's key. The shell's counts only for a repository that the command names.
        AWS_SECRET_ACCESS_KEY=wrong quiet orc backup create
        AWS_SECRET_ACCESS_KEY=wrong has AWS_SECRET_ACCESS_KEY orc backup ls --repository "$RESTIC_REPOSITORY" --password-file "$RESTIC_PASSWORD_FILE"
    fi
    for _ in $(seq "${BACKUPS:-1}"); do
        sql checkpoint &
        echo "$(counts) $(orc backup create 2>>log)" >>backups
    done
    [ "$(cut -d' ' -f1 backups | sort -u | wc -l)" = "${BACKUPS:-1}" ] || fail "the load has stopped"
    grep frozen log
    while read -r -u 9 postgres sqlite id; do
        quiet orc backup restore --force "$id"
        verify "$postgres" "$sqlite"
    done 9<backups
    restic check --read-data
    restic restore latest --target restored --verify
    prints ok python3 -c 'import sqlite3; print(*sqlite3.connect("restored/files/sqlite/db").execute("pragma integrity_check").fetchone())'
    exit
fi

read -r postgres sqlite <<<"$(counts)"
quiet orc backup create
retry has ' standby ' orc volume ls --cluster
node=$(orc volume ls --cluster | awk '/^shop_postgres .* bound/ {print $2}')
sql 'select extract(epoch from mtime) from pgbench_history' >committed
quiet lab kill "$node"
retry has "$node .* down" orc volume ls --cluster
orc volume failover shop_postgres 2>&1 | tee failover
# A transaction commits after its timestamp.
limit=$(($(date +%s -d "$(grep -o '[0-9-]*T[0-9:]*Z' failover)") - 1))
verify "$(awk -v limit=$limit '$1 < limit' committed | wc -l)" 0

quiet lab rm
quiet lab create --managers 1 --workers 2
project shop
quiet orc backup restore --repository "$RESTIC_REPOSITORY" --password-file "$RESTIC_PASSWORD_FILE"
verify "$postgres" "$sqlite"
retry has ' standby ' orc volume ls --cluster
