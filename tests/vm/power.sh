#!/bin/bash
# Stage: power cuts while PostgreSQL commits to a volume and a program fsyncs to its container's layer.
# Both acknowledge each write to the neighbour, and no acknowledged write may be lost.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
cuts=${VM_POWER_CUTS:-10}
images=target/vm/images
work=$(mktemp -d)
trap 'jobs -p | xargs --no-run-if-empty kill 2>/dev/null || true; rm -rf "$work"' EXIT

sql() {
    vm neighbour env PGPASSWORD=example timeout 5 psql -h 10.77.0.1 -U postgres -Atq -c "$1" </dev/null
}
get() { vm neighbour curl -fsS --noproxy '*' --max-time 5 "http://10.77.0.1:8080/$1"; }
write_volume() { sql "INSERT INTO rows VALUES ('$1')"; }
write_layer() { get "cgi-bin/append?$1"; }
read_volume() { sql 'TABLE rows'; }
read_layer() { get rows; }

writer() { # volume|layer CUT
    for number in {1..100000}; do
        [ ! -e "$work/stop" ] || return 0
        if "write_$1" "$2-$number" &>/dev/null; then echo "$2-$number" >>"$work/$1"; else sleep 1; fi
    done
}
acknowledged() { [ "$(grep -c "^$2-" "$work/$1")" -ge 3 ]; }
lost() { "read_$1" | sort | comm -13 - <(sort "$work/$1"); }

step "start the services"
tests/vm/app/images.sh "$images"
install_deb
import_busybox orc
vm copy "$images/postgres.tar" tests/vm/power.yaml /var/tmp
# Docker and ufw play no part here, and would lengthen every boot.
# shellcheck disable=SC2016 # The guest's shell expands it.
vm root 'systemctl --quiet mask docker.{service,socket} containerd && ufw disable && sync &&
    orc tag "$(orc load -q -i /var/tmp/postgres.tar | grep -o "sha256:.*")" postgres:1 &&
    orc compose -f /var/tmp/power.yaml up -d db'
eventually sql 'CREATE TABLE IF NOT EXISTS rows (id text)'
# The image's entry point does not sync the configuration that it has written.
vm root 'sync && orc compose -f /var/tmp/power.yaml up -d'
step "cut the power as soon as up has returned"
vm power-cut

step "cut the power as soon as a layer with many files is stored"
vm root 'mkdir /tmp/many && cd /tmp/many && seq 2000 | split -l1 && tar -c . | orc import - many'
vm power-cut
eventually vm root 'orc image inspect many'
expect 2001000 vm root "orc run --rm --mount type=image,src=many,dst=/many example/busybox:1 sh -c 'cat /many/*' | awk '{ sum += \$1 } END { print sum }'"

for cut in $(seq "$cuts"); do
    rm -f "$work/stop"
    for place in volume layer; do writer "$place" "$cut" & done
    for place in volume layer; do eventually acknowledged "$place" "$cut"; done
    (sleep 2 && touch "$work/stop") &
    vm power-cut
    wait
    for place in volume layer; do
        eventually "read_$place"
        expect '' lost "$place"
    done
    step "cut $cut: all $(wc -l <"$work/volume") commits and $(wc -l <"$work/layer") fsyncs are there"
done
vm root 'orc system check'
