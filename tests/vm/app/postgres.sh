#!/bin/sh
# Entry point of the PostgreSQL image: initializes an empty volume, then runs the server.
set -eu
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" | initdb --auth=scram-sha-256 --pwfile=/dev/stdin
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c 'listen_addresses=*' -c unix_socket_directories=/tmp -c jit=off
