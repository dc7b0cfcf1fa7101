#!/bin/bash
# Takes a project through a random sequence of operations while a client writes to it, and checks after each:
# no acknowledged write is lost, no volume has had two writers, and after exit 0 the new code runs everywhere.
#
#   sequence.sh SEED STEPS [OPERATION...]
#
# The named operations follow the random ones.
# shellcheck source=tests/e2e/project/lib.sh
source "$SOURCE/tests/e2e/project/lib.sh"
seed=$1 steps=$2 draws=0 version=0 flag=--no-cluster replicas=2 revisions=()

# Sets $choice to one of the arguments. $RANDOM differs between versions of bash.
choose() {
    local hash
    hash=$(sha256sum <<<"$seed $draws")
    draws=$((draws + 1))
    shift $((16#${hash:0:6} % $#))
    choice=$1
}

put compose.yaml <<'EOF'
x-base: &base {init: true, stop_grace_period: 1s}
services:
  db:
    <<: *base
    build: db
    restart: always
    environment: [DB]
    ports: ["8000:80"]
    volumes: [named:/v/named, /v/anonymous, ./data:/v/bound]
    healthcheck: {test: pidof httpd, start_period: 1m, start_interval: 300ms}
  migrate: {<<: *base, image: app, pull_policy: never, command: test ! -e /code/broken, depends_on: {db: {condition: service_healthy}}}
  web: {<<: *base, build: app, image: app, scale: 2, depends_on: &migrated {migrate: {condition: service_completed_successfully}}}
  worker: {<<: *base, image: app, pull_policy: never, depends_on: *migrated}
volumes: {named: }
EOF
put app/Dockerfile <<EOF
FROM $I
COPY . /code
CMD ["sleep", "10000"]
EOF
put db/Dockerfile <<EOF
FROM $I
COPY --chmod=755 . /www/cgi-bin
VOLUME /v/image
CMD ["/www/cgi-bin/serve"]
EOF
# A server claims its volumes, and notes if another one does so while it runs.
put db/serve <<'EOF'
#!/bin/sh
read me </proc/sys/kernel/random/uuid
for v in /v/*; do echo $me >$v/owner; done
httpd -h /www
while sleep 0.1; do
    for v in /v/*; do read owner <$v/owner; [ "$owner" = $me ] || echo "two writers on $v" >$v/conflict; done
done
EOF
put db/write <<'EOF'
#!/bin/sh -e
for v in /v/*; do echo $QUERY_STRING >>$v/rows; done
printf '\r\nstored %s\n' $QUERY_STRING
EOF
put client <<'EOF'
for row in $(seq 20000); do
    [ ! -e stop ] || exit 0
    curl -sm 2 "127.0.0.1:8000/cgi-bin/write?$row" | sed -n 's/^stored //p' >>acknowledged
    sleep 0.1
done
EOF

check_one_server() {
    local count
    count=$(for node in n1 n2 n3; do "$node" orc ps --no-trunc --format '{{.Command}}'; done | grep -c cgi-bin/serve) || true
    [ "$count" -le 1 ]
}

has_more_rows() { [ "$(at cat acknowledged | wc -l)" -gt "$1" ]; }

check_data() {
    local volume lost
    retry has_more_rows "$(at cat acknowledged | wc -l)" || fail 'writes are not accepted'
    check_one_server || fail 'two servers run'
    at sort acknowledged >expected
    retry eval 'orc compose exec db grep -r . /v >stored'
    if grep conflict stored; then fail 'a volume had two writers'; fi
    for volume in named anonymous bound image; do
        lost=$(sed -n "s|^/v/$volume/rows:||p" stored | sort | comm -13 - expected | xargs)
        [ -z "$lost" ] || fail "the $volume volume lost rows $lost"
    done
}

# No retry: the command before has reported success.
check_code() {
    local found
    found="$(everywhere web cat /code/version), $(everywhere worker cat /code/version)"
    [ "$found" = "$replicas $1, 1 $1" ] || fail "version $1 should run, but the counts and versions are $found"
}

edit() { version=$((version + 1)) && put app/version <<<"$version"; }

deploy() {
    quiet orc up --build --wait --wait-timeout 90 "$@" || fail "up $*"
    replicas=2
    check_code "$version"
}

flip() { if [ "$flag" = --cluster ]; then flag=--no-cluster; else flag=--cluster; fi; }

# Sends a signal to `up` after a random delay.
interrupt() {
    choose INT KILL KILL
    local signal=$choice
    choose 0.3 0.6 0.9 1.2 1.6 2 2.5 3 4 5
    echo "  SIG$signal after $choice s"
    if at timeout --foreground --kill-after 60 --signal "$signal" "$choice" orc up --build --wait "$@" >/dev/null 2>&1; then
        replicas=2
        check_code "$version"
    fi
    # The nodes are asked in turn, so one look can see a server and its successor.
    check_one_server || check_one_server || fail 'two servers run'
}

op_change() {
    edit
    deploy
    revisions+=("$(orc compose history -q | head -1) $version")
}
op_reconfigure() { export DB=$draws && deploy; }
op_handover() { flip && deploy "$flag"; }
op_killed_handover() {
    flip
    interrupt "$flag"
    choose flip true deploy
    echo "  then $choice"
    "$choice"
    deploy "$flag"
}
op_killed_update() {
    edit
    export DB=$draws
    interrupt
    deploy
}
op_failed_update() {
    edit
    at touch app/broken
    if orc up --build -d >/dev/null 2>&1; then fail 'a failed migration gave exit 0'; fi
    check_code $((version - 1))
    at rm app/broken
    deploy
}
op_failed_handover() {
    flip
    at touch app/broken
    if orc up --build -d "$flag" >/dev/null 2>&1; then fail 'a failed migration gave exit 0'; fi
    check_data
    at rm app/broken
    deploy "$flag"
}
op_crash() { orc compose exec db kill 1 || true; }
op_drain() {
    choose n1 n2 n3
    drain "$choice"
    deploy
}
op_move() {
    choose n2 n3
    [ "$flag" = --cluster ] || op_handover
    has "shop_named $choice bound" orc volume ls --cluster --format '{{.Name}} {{.Node}} {{.State}}' || quiet orc volume move shop_named "$choice"
}
op_rollback() {
    op_change
    local revision=${revisions[-2]}
    quiet orc compose rollback --wait "${revision% *}"
    check_code "${revision#* }"
    check_data
    deploy
}
op_scale() {
    choose 1 3 4
    replicas=$choice
    quiet orc compose scale "web=$replicas"
    check_code "$version"
}
op_stop() {
    quiet orc compose stop
    prints '' orc compose ps -q || fail 'containers run after stop'
    quiet orc compose start --wait
    check_code "$version"
}

perform() {
    echo "seed $seed: $1, from $flag"
    "op_$1"
    check_data
}

at touch acknowledged
edit
quiet orc compose build
choose true flip
"$choice"
deploy "$flag"
revisions=("1 $version")
at sh client >/dev/null 2>&1 &
trap 'at touch stop; wait' EXIT
check_data
for _ in $(seq "$steps"); do
    choose change reconfigure handover handover killed_handover killed_handover killed_update failed_update failed_handover crash drain move rollback scale stop
    perform "$choice"
done
for operation in "${@:3}"; do perform "$operation"; done
quiet orc down -v "$flag"
expect '' orc compose ls -aq
