#!/bin/bash
# Stage: installation, upgrade and removal of the tarball and of the Debian package.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"

daemon_pid() { vm root 'systemctl show --value --property MainPID orc'; }
container_pid() { vm root 'orc inspect --format {{.State.Pid}} kept'; }

step "the tarball's binary needs no library, and runs a container"
vm copy "$DIST"/orc-*.tar.gz /var/tmp/orc.tar.gz
vm root 'tar -xf /var/tmp/orc.tar.gz --strip-components=1 -C /usr/local && chroot /usr/local /bin/orc --version'
import_busybox orc
vm root "orc run -d --name kept --init -v data:/data example/busybox:1 sh -c 'echo kept >/data/file; exec sleep 99999'"
container=$(container_pid)
vm root 'rm /usr/local/bin/orc'

step "the package takes over from the auto-started daemon"
install_deb
expect $'active\nactive' vm root 'systemctl is-active orc.service orc.socket'
expect "$container" container_pid
expect '' vm root 'dpkg --verify orc'
vm root 'cd /usr/share && test -s man/man1/orc.1.gz -a -s zsh/vendor-completions/_orc -a -s fish/vendor_completions.d/orc.fish'
vm user '. /usr/share/bash-completion/completions/orc && complete -p orc'

step "an upgrade restarts the daemon and leaves containers running"
daemon=$(daemon_pid)
install_deb
expect active vm root 'systemctl is-active orc'
[ "$(daemon_pid)" != "$daemon" ] || fail "the daemon was not restarted"
expect "$container" container_pid

if [ "$VM_SUITE" != bookworm ]; then
    step "after an upgrade of libc, needrestart restarts sshd and no container"
    sshd=$(vm root 'cat /run/sshd.pid')
    output=$(vm root 'apt-get install -q -y --reinstall /opt/libc6.deb' 2>&1)
    [[ $output == *'being deferred'*orc-containers.service* ]] || fail "needrestart did not defer the containers: $output"
    [ "$(vm root 'cat /run/sshd.pid')" != "$sshd" ] || fail "sshd was not restarted"
    expect "$container" container_pid
fi

step "a container whose AppArmor profile accepts signals only from unconfined processes stops"
vm root 'apparmor_parser --replace' <<'END'
include <tunables/global>
profile site flags=(attach_disconnected) {
  include <abstractions/base>
  file, network, capability, signal peer=site,
}
END
vm root 'orc run -d --name confined --init --security-opt apparmor=site example/busybox:1 sleep 9999 && orc stop confined' >/dev/null
expect 143 vm root 'orc inspect --format {{.State.ExitCode}} confined'
vm root 'orc start confined && orc rm -f confined' >/dev/null

step "a rootless daemon under the package's AppArmor profile starts and stops pasta"
vm root 'modprobe tun && chmod 666 /dev/net/tun'
vm user 'orc ps && pgrep ^pasta && orc daemon stop' >/dev/null
eventually vm root '! pgrep ^pasta'

step "a purge removes the units and firewall rules, also those of a cluster node"
vm root 'orc swarm init --advertise-addr 10.77.0.1' >/dev/null
eventually vm root 'nft list table ip orc_wireguard'
vm root 'orc rm -f kept && dpkg --purge orc'
expect '' vm root 'find /etc/systemd /lib/systemd -name "orc*"'
expect '' vm root 'systemctl list-units --no-legend --type service,socket --state active,failed "orc*"'
expect '' vm root 'nft list ruleset 2>&1 | sed -n /orc/Ip'

step "installed without a running systemd, as in a chroot, it starts at the next boot with the data that the purge kept"
vm root 'groupdel orc && unshare --mount sh -c "mount -t tmpfs none /run && dpkg --install /var/tmp/orc.deb"'
expect 0 daemon_pid
vm root 'usermod -aG orc user'
vm reboot
expect active vm root 'systemctl is-active orc'
expect kept vm user 'orc run --rm -v data:/data example/busybox:1 cat /data/file'
