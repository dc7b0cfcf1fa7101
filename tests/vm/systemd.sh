#!/bin/bash
# Stage: login sessions, shutdown and boot, without and with `orc system install`.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"

pid_of_db() { vm root 'orc inspect --format {{.State.Pid}} p-db-1'; }
db_is_ready() { vm root 'rm /srv/p/ready'; }

reboot_without_stall() {
    vm reboot
    expect '' sed -n '/Waiting for process/p' "$VM/console.log"
    expect clean vm root 'cat /srv/p/log && rm /srv/p/log'
}

vm copy "$ORC" /usr/local/bin/orc
vm root 'mkdir /srv/p && cat >/srv/p/compose.yaml' <<'END'
services:
  db:
    image: example/busybox:1
    command: sh -c 'trap "echo TERM >>/d/log; exit 1" TERM; trap "sleep 3; echo clean >>/d/log; exit" INT; touch /d/ready; sleep 9999 & wait'
    stop_signal: SIGINT
    restart: unless-stopped
    mem_limit: 64m
    volumes: [.:/d]
  deaf: {image: "example/busybox:1", command: sleep 9999, stop_grace_period: 2s, restart: always}
  job: {image: "example/busybox:1", command: sleep 9999, init: true}
END

step "an auto-started daemon and its containers do not depend on the login session"
vm user 'sudo orc ps'
import_busybox orc
expect 1 vm user 'cd /srv/p && sudo orc up -d 2>&1 | grep -c "will not survive a reboot"'
eventually db_is_ready
db=$(pid_of_db)
expect orc-containers.service vm root "ps -o unit= -C orc,orc-launcher,orc-shim -p $db | sort -u"
vm root 'systemctl stop user-1000.slice'
expect "$db" pid_of_db

step "a shutdown stops each container with its own signal, and records the exit code"
reboot_without_stall
expect 143 vm root 'orc inspect --format {{.State.ExitCode}} p-job-1'
eventually db_is_ready

step "the service takes over, and comes back after a crash"
db=$(pid_of_db)
vm root 'orc system install && usermod -aG orc user'
vm root 'systemctl kill --kill-who=main --signal=KILL orc'
eventually vm root 'systemctl show --property NRestarts orc | grep =1'
expect "$db" pid_of_db
expect 67108864 vm user 'orc exec p-db-1 cat /sys/fs/cgroup/memory.max'

step "a group member is told about a bad configuration, which does not affect the shutdown"
vm root 'mkdir -p /etc/orc && echo "{\"mut\": 1400}" >/etc/orc/daemon.json && systemctl stop orc'
expect_failure '/etc/orc/daemon.json: "mut"' vm user 'orc ps'
vm root "kill -0 $db && echo 'r! /etc/orc/daemon.json' >/etc/tmpfiles.d/orc-test.conf"
reboot_without_stall

step "restart policies apply at boot"
eventually db_is_ready

step "uninstall stops the containers and removes the units"
vm root 'orc system uninstall'
expect clean vm root 'cat /srv/p/log'
expect '' vm root 'find /etc/systemd -name "orc*" && ! pgrep ^orc'
