#!/bin/bash
# Stage: an x86-64 manager on the neighbour adds the arm64 guest, which then serves a replica.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
# shellcheck source=tests/vm/node.sh
. tests/vm/node.sh

architecture_of() { neighbour node inspect --format '{{.Description.Platform.Architecture}}' "$1"; }

configure_ssh
serve_release
neighbour swarm init --name neighbour --advertise-addr 10.77.0.2 --dispatcher-heartbeat 60s >/dev/null

step "node add refuses to copy the manager's binary"
set_clock
expect_failure 'the host is aarch64.*--release' neighbour node add user@10.77.0.1
expect '' vm root 'ls /usr/local/bin'

step "it installs the release's binary instead"
no_proxy=10.77.0.2 expect vm neighbour node add --timeout 10m --release http://10.77.0.2:8000 user@10.77.0.1
expect x86_64 architecture_of neighbour
expect aarch64 architecture_of vm

step "the manager's published port leads to a replica on the guest"
import_busybox orc
neighbour service create -q --name web --constraint node.hostname==vm -p 8080:80 example/busybox:1 \
    sh -c 'uname -m >/var/www/index.html && exec httpd -f -h /var/www' >/dev/null
eventually vm neighbour curl -fsm 10 --noproxy '*' http://10.77.0.2:8080
expect aarch64 vm neighbour curl -fsm 10 --noproxy '*' http://10.77.0.2:8080

step "swarm upgrade compares the node with the binary for its architecture"
expect_failure 'nothing was changed: node vm.*--release' neighbour swarm upgrade vm
expect 'vm: up to date' neighbour swarm upgrade --release "$DIST" vm
