#!/bin/bash
# Stage: a manager on the neighbour adds and upgrades the guest, through a user with sudo.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
# shellcheck source=tests/vm/node.sh
. tests/vm/node.sh

daemon_pid() { vm root 'systemctl show --value --property MainPID orc'; }
task_pid() { vm root 'pgrep -x httpd'; }
has_status() { [[ $(neighbour node ls --format '{{.Status}}' | xargs) =~ $1 ]]; }

configure_ssh
neighbour swarm init --name neighbour --advertise-addr 10.77.0.2 --dispatcher-heartbeat 60s >/dev/null

step "node add installs the service and joins"
set_clock
expect vm neighbour node add --timeout 10m user@10.77.0.1
expect enabled vm root 'systemctl is-enabled orc'
import_busybox orc
neighbour service create -q --name web --constraint node.hostname==vm --stop-signal KILL -p 8080:80 example/busybox:1 httpd -f -h /var/www >/dev/null
eventually vm neighbour curl -fsm 10 --noproxy '*' http://10.77.0.2:8080

step "swarm upgrade restarts the service and no task"
daemon=$(daemon_pid) task=$(task_pid)
cat "$ORC" - <<<'' >"$root/rebuilt"
neighbour swarm upgrade --timeout 10m --binary "$root/rebuilt" vm
[ "$(daemon_pid)" != "$daemon" ] || fail "the daemon was not restarted"
expect "$(stat -c %s "$root/rebuilt")" vm root "stat -Lc %s /proc/$(daemon_pid)/exe"
expect "$task" task_pid

step "the probes notice that the port of the kernel's WireGuard is blocked"
vm root 'nft "add table ip block; add chain ip block input { type filter hook input priority -10; }; add rule ip block input udp dport 4789 drop"'
eventually has_status OverlayUnreachable
vm root 'nft delete table ip block'
eventually has_status '^Ready Ready$'

step "context install sets up a single server, which the user with sudo can then use"
vm root 'orc swarm leave --force && orc system uninstall && rm /usr/local/bin/orc*' >/dev/null
neighbour context create vm --docker host=ssh://user@10.77.0.1 >/dev/null
neighbour context install vm
expect enabled vm root 'systemctl is-enabled orc'
expect vm neighbour --context vm info --format '{{.Name}}'
