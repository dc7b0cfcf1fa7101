#!/bin/bash
# Stage: the encrypted overlay between the guest, which has kernel WireGuard and ufw, and a node on the neighbour.
# The neighbour runs on this machine's kernel, and so in user space unless that has WireGuard too.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
# shellcheck source=tests/vm/node.sh
. tests/vm/node.sh

# The neighbour reaches the echo server of the guest's task from its own end of the overlay.
echoes() { # BYTES
    vm neighbour python3 -c '
import socket, sys
peer, sent = socket.create_connection((sys.argv[1], 7), timeout=30), b"MARKER" * (int(sys.argv[2]) // 6)
peer.sendall(sent)
sys.exit(peer.makefile("rb").read(len(sent)) != sent)' "$task" "$1"
}
key() { get node "$1" -o 'jsonpath={.metadata.annotations.orc\.dev/wireguard-key}'; }
is_rotated() { [ "$(key vm)" != "$guest_key" ] && [ "$(key neighbour)" != "$neighbour_key" ]; }

vm copy "$ORC" /usr/local/bin/orc
import_busybox orc

step "the guest joins with the kernel's WireGuard"
# The guest's clock runs slower than this machine's.
neighbour swarm init --name neighbour --dual-stack --advertise-addr 10.77.0.2 --dispatcher-heartbeat 60s >/dev/null
vm root "date -s @$(date +%s) && orc swarm join --token $(neighbour swarm join-token -q worker) 10.77.0.2" >/dev/null
eventually vm root 'ip -o link show type wireguard | grep orc-wg'
expect '' vm root 'pgrep -x orc-wireguard || true'
echo "the neighbour's interface is of the kind $(vm neighbour ip -d link show orc-wg1000 | grep -owE 'tun|wireguard' | uniq)"
neighbour service create -q --name echo --constraint node.hostname==vm example/busybox:1 nc -ll -p 7 -e cat >/dev/null
task=$(get pods -o 'jsonpath={.items[0].status.podIP}')

step "full-sized packets pass in both directions, and the link shows no plain text"
eventually echoes 60000
export -f echoes vm
expect 'absent wireguard' vm neighbour env "task=$task" python3 tests/support/capture.py lan MARKER bash -c 'echoes 60000'

step "so does IPv6"
task=$(get pods -o 'jsonpath={.items[0].status.podIPs[1].ip}') echoes 60000

step "traffic flows while the guest's daemon is down"
vm root 'orc daemon stop' >/dev/null
echoes 600
vm root 'orc info' >/dev/null
echoes 600

step "both keys rotate"
guest_key=$(key vm) neighbour_key=$(key neighbour)
neighbour swarm ca --rotate -q
eventually is_rotated
eventually echoes 600

step "a removed node is cut off, and leaving removes its interface and rules"
vm root 'orc daemon stop && busybox ping -c 1 -W 30 10.244.0.1' >/dev/null
neighbour node rm --force vm >/dev/null
eventually vm root '! busybox ping -c 1 -W 2 10.244.0.1'
vm root 'orc swarm leave --force' >/dev/null
expect '' vm root 'ip -o link show type wireguard; nft list tables | sed -n /orc_wireguard/p'
