# shellcheck shell=bash
# The part `worktree`: a second copy of a running project whose PostgreSQL has 1 GB. For Docker, it is the script that
# people write: stop the database, copy its volume in a container, start it again, and start the copy under another name.

docker_copy() {
    local main=(docker compose --project-directory "$DISK/shop")
    "${main[@]}" stop db
    docker run --rm -v shop_data:/from -v copy_data:/to postgres cp -a /from/. /to
    "${main[@]}" start db
    PORT=5433 docker compose --project-directory "$DISK/copy" -p copy up -d --wait
}

part_worktree() {
    mkdir -p "$DISK/shop"
    cat >"$DISK/shop/compose.yaml" <<'END'
services:
  db:
    image: postgres
    environment: {POSTGRES_PASSWORD: example, PGPASSWORD: example, PGHOST: /tmp}
    ports: ["${PORT:-5432}:5432"]
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s}
volumes: {data: }
END
    local git=(git -C "$DISK/shop" -c user.name=bench -c user.email=bench@example.com) engine compose
    measure git "${git[@]}" init
    measure git "${git[@]}" add .
    measure git "${git[@]}" commit -m first
    measure git "${git[@]}" worktree add "$DISK/copy"
    start_docker
    for engine in orc docker; do
        compose=("$engine" compose --project-directory "$DISK/shop")
        $engine tag "$($engine load -i "$DISK/postgres.tar" | grep -o 'sha256:[0-9a-f]*' | tail -n 1)" postgres
        measure first "${compose[@]}" up -d --wait
        # The table, its index and the log of changes.
        measure first "${compose[@]}" exec -T db pgbench --initialize --scale 36
        measure first "${compose[@]}" exec -T db psql -c checkpoint
        for _ in {1..3}; do
            sync && sleep 12
            if [ $engine = orc ]; then
                measure orc-copy orc compose --project-directory "$DISK/copy" up --wait --worktree --copy-data
                measure first orc compose --project-directory "$DISK/copy" down -v
            else
                measure docker-copy docker_copy
                measure first docker compose --project-directory "$DISK/copy" -p copy down -v
            fi
        done
        measure size "${compose[@]}" exec -T db du -sm /var/lib/postgresql/data
        local megabytes
        megabytes=$(cut -f 1 "${LOG:-log}")
        measure first "${compose[@]}" down -v
    done
    stop_docker
    ratio "up --worktree --copy-data with $megabytes MiB in PostgreSQL: a script for Docker / orc" '>= 2' docker-copy orc-copy
}
