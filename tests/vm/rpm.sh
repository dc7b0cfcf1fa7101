#!/bin/bash
# Stage: installation, upgrade and removal of the .rpm, with Debian's build of rpm.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"

daemon_pid() { vm root 'systemctl show --value --property MainPID orc'; }
container_pid() { vm root 'orc inspect --format {{.State.Pid}} kept'; }
# rpm's database does not know what dpkg has installed.
rpm() { vm root rpm --nodeps "$@"; }

step "the package starts the service"
vm copy "$DIST"/orc-*.rpm /var/tmp/orc.rpm
rpm --install /var/tmp/orc.rpm
expect $'active\nactive' vm root 'systemctl is-active orc.service orc.socket'
expect '' rpm --verify orc
expect '' vm root 'find /etc/systemd/system -type f -name "orc*"'
import_busybox orc
vm root 'usermod -aG orc user'
vm user 'orc run -d --name kept --init -v data:/data example/busybox:1 sleep 99999' >/dev/null
daemon=$(daemon_pid) container=$(container_pid)

# This runs the scriptlets of both versions, as --upgrade does.
step "an upgrade restarts the daemon and leaves containers running"
rpm --reinstall /var/tmp/orc.rpm
expect $'enabled\nactive' vm root 'systemctl is-enabled orc && systemctl is-active orc'
[ "$(daemon_pid)" != "$daemon" ] || fail "the daemon was not restarted"
expect "$container" container_pid

step "removal stops the containers, removes the units and keeps the data"
rpm --erase orc
vm root "test ! -e /proc/$container -a ! -e /usr/bin/orc -a ! -e /usr/share/doc/orc && find /var/lib/orc -type d -name data | grep -q ."
expect '' vm root 'find /etc/systemd /lib/systemd -name "orc*"'
expect '' vm root 'systemctl list-units --no-legend --type service,socket --state active,failed "orc*"'
