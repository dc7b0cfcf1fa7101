#!/bin/bash
# Stage: a new user installs the package beside ufw and Docker, deploys nginx, Flask and PostgreSQL from a private
# registry, and finds the data again after a reboot.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
images=target/vm/images
password=s3cr3t
visits=http://10.77.0.1:8080/visits

work=$(mktemp -d)
trap 'jobs -p | xargs --no-run-if-empty kill; rm -rf "$work"' EXIT

serve() { tests/vm/vm.sh neighbour "$@" &>"$work/$1.log" & }
from_neighbour() { vm neighbour curl -fsS --noproxy '*' --max-time 120 "$@"; }
in_project() { vm user "cd app && $1"; }

step "the neighbour serves DNS, a web page and a registry with TLS and a password"
tests/vm/app/images.sh "$images"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry.test \
    -addext subjectAltName=DNS:registry.test -keyout "$work/key.pem" -out "$work/ca.crt" 2>/dev/null
cat >"$work/registry.yml" <<END
version: 0.1
storage: {filesystem: {rootdirectory: $work/registry}}
auth: {htpasswd: {realm: test, path: $work/htpasswd}}
http: {addr: "10.77.0.2:443", tls: {certificate: $work/ca.crt, key: $work/key.pem}}
END
htpasswd -Bbn ann "$password" >"$work/htpasswd"
echo outside >"$work/index.html"
serve docker-registry serve "$work/registry.yml"
serve dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ \
    --host-record=registry.test,www.test,10.77.0.2
serve busybox httpd -f -h "$work"
eventually from_neighbour --insecure https://10.77.0.2/
for image in nginx flask postgres; do
    vm neighbour env NO_PROXY='*' skopeo copy --quiet --dest-tls-verify=false --dest-creds "ann:$password" \
        "docker-archive:$images/$image.tar" "docker://10.77.0.2/team/$image:1"
done
# The guest's clock runs behind, and would find the new certificate not yet valid.
vm root "date --set @$(date +%s) >/dev/null && mkdir -p /etc/docker/certs.d/registry.test"
vm copy "$work/ca.crt" /etc/docker/certs.d/registry.test
# A desktop's list of NSS modules, plus one that this guest has.
vm root "sed -i 's/^hosts:.*/hosts: files mdns4_minimal resolve myhostname hesiod dns/' /etc/nsswitch.conf"

step "ufw is active, and Docker runs a container"
expect 'Status: active' vm root 'ufw status | grep Status'
import_busybox docker
vm root 'docker run -d --name beside --restart always --stop-signal KILL -p 8081:80 example/busybox:1 httpd -f -h /var/www'

step "install the package, join the group and log in again"
install_deb
expect 1 vm user 'orc ps 2>&1 | grep -c "rootless daemon.*group" && orc daemon stop >/dev/null'
vm user 'sudo usermod -aG orc user'
vm logout
vm user 'orc doctor'

step "orc login"
vm user 'mkdir app'
vm copy tests/vm/app/{compose.yaml,nginx.conf} /home/user/app
expect_failure 'orc login' in_project 'orc up -d --wait'
vm user 'orc login --username ann --password-stdin registry.test' <<<"$password"

step "orc up"
in_project 'orc up -d --wait' 2>&1 | tee "$work/up.log"
if readelf --program-headers "$ORC" | grep INTERP >/dev/null; then
    step "SKIPPED the check for NSS modules: $ORC is linked dynamically"
else
    daemon=$(vm root 'systemctl show --value --property MainPID orc')
    expect '' vm root "sed -n /libnss/p /proc/$daemon/maps"
fi

step "write a row through the published port"
expect 'Hello! This page has been seen 1 times.' vm user 'curl -fsS -d name=Ada localhost:8080/visits'

step "ufw keeps the port closed to other hosts until the printed command opens it"
expect_failure 'timed out|timeout' from_neighbour --connect-timeout 10 "$visits"
open_port=$(grep -oE 'sudo ufw allow [^`]*' "$work/up.log") || fail "orc up printed no ufw command"
vm user "$open_port"
eventually from_neighbour --connect-timeout 3 "$visits"
expect Ada from_neighbour "$visits"

step "containers of both engines reach the outside"
expect outside in_project 'orc exec web wget -qO- www.test'
expect outside vm root 'docker exec beside wget -qO- www.test'

step "reboot, and read the row back without any orc command"
vm reboot
eventually from_neighbour "$visits"
expect Ada from_neighbour "$visits"
expect Ada vm user 'curl -fsS localhost:8080/visits'

step "PostgreSQL was shut down cleanly, and outbound traffic still works"
in_project 'orc compose logs db' &>"$work/db.log"
expect 1 grep -c 'received fast shutdown request' "$work/db.log"
expect 1 grep -c 'database system is shut down' "$work/db.log"
expect outside in_project 'orc exec web wget -qO- www.test'
vm user 'orc doctor'

step "orc down"
in_project 'orc down'
expect '' vm user 'orc ps -aq'
expect_failure 'connect' vm user 'curl -fsS localhost:8080/visits'
expect '<h1>Hello from orc</h1>' from_neighbour http://10.77.0.1:8081
