#!/bin/bash
# Two hosts back up to one SeaweedFS repository and expire their backups, while restic prunes it.
# shellcheck source=tests/e2e/project/lib.sh
. "$SOURCE/tests/e2e/project/lib.sh"

export RESTIC_PASSWORD=password RESTIC_CACHE_DIR=$PWD/cache
start_s3
on() { ENTER="orc lab exec $1 --" DIR=$ROOT/$1 "${@:2}"; }
prune() { quiet restic prune --max-unused 0 --retry-lock 5m; }

deploy() { # HOST
    quiet "$1" orc swarm leave --force
    "$1" mkdir -p "$DIR"
    echo $RESTIC_PASSWORD | put key
    printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n' "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" | put .env
    put compose.yaml <<EOF
x-orc-backup: {repository: "$RESTIC_REPOSITORY", password_file: ./key}
services:
  db: {image: $I, command: sleep 1d, stop_grace_period: 0s, volumes: [v:/v]}
volumes: {v: {}}
EOF
    quiet orc up --wait
}

# The shared data returns just after its last backup has expired, so a backup wants the packs that a prune removes.
back_up() { # HOST ROUND
    local sum id
    sum=$(head -c 2000000 /dev/urandom | cat "shared$(($2 % 3))" - | orc compose exec -T db sh -c 'tee /v/data | sha256sum')
    id=$(orc backup create --keep last=2)
    echo "$id $sum" >>"$1.backups"
}

restore_kept() { # HOST
    local id sum
    while read -r -u 9 id sum; do
        quiet orc backup restore --volume v --as restored "$id"
        prints "$sum" orc run --rm -v restored:/v "$I" sh -c 'sha256sum </v/data' || fail "backup $id of $1 has other data"
        quiet orc volume rm restored
    done 9< <(tail -2 "$1.backups")
}

for number in 0 1 2; do head -c 20000000 /dev/urandom >shared$number; done
orc save "$I" | quiet n2 orc load
for host in n2 n1; do
    on $host deploy $host
    on $host back_up $host 0
done
for round in $(seq "${BACKUPS:-8}"); do
    pids=()
    for host in n1 n2; do
        on $host back_up $host "$round" &
        pids+=($!)
    done
    # Varies who takes the first lock.
    sleep "0.$((round * 3 % 10))"
    prune
    for pid in "${pids[@]}"; do wait "$pid"; done
    ((round % 2)) || prune
    for host in n1 n2; do on $host restore_kept $host; done
done
for host in n1 n2; do on $host quiet orc backup prune --keep last=2; done
prints 4 jq length <(restic snapshots --json --retry-lock 5m)
restic check --read-data --retry-lock 5m
