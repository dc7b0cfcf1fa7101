# shellcheck shell=bash
# The part `stack`: PostgreSQL, Flask and nginx in a file that nobody has tuned. Each waits for the health of the one
# before, the checks have `interval: 10s`, and Flask ignores SIGTERM.

write_stack() {
    mkdir -p "$DISK/stack"
    echo 'user root; events {} http { server { location / { proxy_pass http://web:5000; } } }' >"$DISK/stack/nginx.conf"
    cat >"$DISK/stack/compose.yaml" <<'END'
services:
  db:
    image: postgres
    environment: {POSTGRES_PASSWORD: example}
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 10s}
  web:
    image: flask
    environment: {DATABASE_URL: "postgresql://postgres:example@db/postgres", VERSION: "${VERSION:-1}"}
    depends_on: {db: {condition: service_healthy}}
    healthcheck: {test: "wget -qO- 127.0.0.1:5000/visits", interval: 10s}
  proxy:
    image: nginx
    ports: ["8080:80"]
    volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro]
    depends_on: {web: {condition: service_healthy}}
volumes: {data: }
END
}

cycle_stack() { # NAME ENGINE [FLAG]
    local compose=("$2" compose --project-directory "$DISK/stack")
    alone "$1-stack-up" "${compose[@]}" up -d --wait "${@:3}"
    measure answer curl -fsS --retry 3 --retry-all-errors 127.0.0.1:8080/visits
    alone "$1-stack-redeploy" env VERSION=2 "${compose[@]}" up -d --wait "${@:3}"
    alone "$1-stack-down" "${compose[@]}" down
}

part_stack() {
    write_stack
    start_docker
    for engine in orc docker; do
        for image in postgres flask nginx; do
            $engine tag "$($engine load -i "$DISK/$image.tar" | grep -o 'sha256:[0-9a-f]*' | tail -n 1)" $image
        done
        # It initializes the database.
        cycle_stack first $engine
    done
    for _ in {1..3}; do
        for engine in orc docker; do cycle_stack $engine $engine; done
    done
    stop_docker
    ratio 'up --wait of PostgreSQL, Flask and nginx: Docker Compose / orc' '>= 20' docker-stack-up orc-stack-up
    ratio 'the same after a change to Flask: Docker Compose / orc' '' docker-stack-redeploy orc-stack-redeploy
    ratio 'down of that stack: Docker Compose / orc' '' docker-stack-down orc-stack-down
    measure first orc compose --project-directory "$DISK/stack" down -v
    measure first orc swarm init --advertise-addr 127.0.0.1
    for name in first cluster cluster cluster; do cycle_stack $name orc --cluster; done
    ratio 'up --wait of that stack: on a cluster / on a host' '' cluster-stack-up orc-stack-up
    measure first orc swarm leave --force
}
