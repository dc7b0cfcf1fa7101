#!/bin/bash
# Stage: orc takes Docker's place, and Testcontainers uses it without any setting.
# shellcheck disable=SC2016 # The guest expands these.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"

links() { vm root 'find /usr/local/bin /usr/local/lib /etc/tmpfiles.d /run -maxdepth 1 -name "*docker*" ! -type d -printf "%p %i %l\n" | sort'; }
daemon_pid() { vm root 'systemctl show --value --property MainPID orc'; }
engine_at_socket() { vm root 'curl -fsSI --unix-socket /var/run/docker.sock http://docker/_ping | sed -n "s|^server: \([a-z]*\).*|\1|Ip"'; }

python=$(vm root 'python3 -c "import sys; print(*sys.version_info[:2], sep=\".\")"')
library=target/vm/testcontainers-$python
[ -d "$library/testcontainers" ] ||
    pip3 install --quiet --only-binary=:all: --python-version "$python" --no-compile --target "$library" testcontainers

step "a real Docker is not replaced"
install_deb
before=$(links && daemon_pid)
expect_failure '/usr/bin/docker.*docker.service|docker.service.*/usr/bin/docker' vm user 'sudo orc system install --as-docker'
expect "$before" echo "$(links && daemon_pid)"
expect Docker engine_at_socket

step "without it, one command provides the links, and a second changes nothing"
vm root 'systemctl stop docker.socket docker containerd && rm -f /run/docker.sock &&
    tar --create --absolute-names --remove-files --file /root/docker.tar \
        $(realpath $(command -v docker) $(command -v dockerd) /lib/systemd/system/docker.{service,socket}) &&
    systemctl daemon-reload'
vm user 'sudo orc system install --as-docker && sudo usermod -aG orc user'
before=$(links && daemon_pid)
vm user 'sudo orc system install --as-docker' >/dev/null
expect "$before" echo "$(links && daemon_pid)"

step "an upgrade of the package keeps them"
before=$(links)
install_deb
expect "$before" links

step "after a reboot, a member of the group starts the daemon through Docker's socket"
vm root 'rm /etc/systemd/system/multi-user.target.wants/orc.service'
vm reboot
expect 0 daemon_pid
expect OK vm user 'curl -fsS --unix-socket /var/run/docker.sock http://docker/_ping'
expect 1 vm user 'orc doctor | grep -c "^ok *as Docker"'

step "a script builds an image with buildx, and runs it with docker-compose"
import_busybox docker
vm copy tests/vm/testcontainers "$library" /var/tmp
vm root 'chown -R user /var/tmp/testcontainers*'
vm user 'cd /var/tmp/testcontainers && mkdir host && cp -L /usr/bin/curl $(ldd /usr/bin/curl | grep -o "/[^ ]*") host &&
    docker buildx create --name ci --driver docker-container --use --bootstrap && docker buildx inspect --bootstrap &&
    docker buildx build --builder ci --load --quiet --tag example/reaper:1 . && docker buildx rm ci' >/dev/null
expect OK vm user 'cd /var/tmp/testcontainers && docker-compose --progress quiet run --rm ping && docker-compose --progress quiet down'

step "Testcontainers needs no DOCKER_HOST, and its reaper removes what the test leaves"
expect hello vm user "test -z \"\$DOCKER_HOST\" &&
    PYTHONPATH=/var/tmp/${library##*/} RYUK_CONTAINER_IMAGE=example/reaper:1 python3 /var/tmp/testcontainers/test.py"
eventually vm user 'left=$(docker ps --all --quiet) && test -z "$left"'

step "a Docker that is installed later gets its socket, and doctor names the conflict"
vm root 'tar --extract --absolute-names --file /root/docker.tar && systemctl daemon-reload && systemctl start docker'
expect Docker engine_at_socket
vm root 'systemctl restart orc && systemd-tmpfiles --create'
expect 1 vm user 'orc doctor | grep -c "^warn *as Docker: another Docker"'

step "removing the package removes only orc's links"
vm root 'dpkg --remove orc' >/dev/null
expect '' vm root 'find /usr/local /etc/tmpfiles.d -name "*docker*"'
expect Docker engine_at_socket
