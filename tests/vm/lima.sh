#!/bin/bash
# Stage: the Lima template's provisioning, which installs the .deb through install.sh, and an example project.
# Lima itself does not run: this does in the guest what its boot script would do.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
template=packaging/lima/orc.yaml

# Prints the first literal block of the entry that starts with the text.
block() { # TEXT
    awk -v start="- $1" 'index($0, start) == 1 { found = 1 } found && /^    / { print substr($0, 5); seen = 1; next } seen { exit }' $template |
        sed 's/{{.User}}/user/'
}
provision() { vm root "PARAM_release=$1 bash /root/provision"; }

step "the template installs the package"
serve_release
# Lima logs in first. The guest cannot reach Debian's mirrors.
vm user 'sudo rm /etc/apt/sources.list'
block 'mode: data' | vm root "install -D -m 644 /dev/stdin $(sed -n 's/^  path: //p' $template)"
block 'mode: system' | vm root 'cat >/root/provision'
expect_failure 'param release=URL' provision ''
provision http://10.77.0.2:8000
expect "$VM_ARCH" vm root "dpkg-query --show --showformat '\${Architecture}' orc"
block description | vm user sh
expect '' provision ''

step "the user's first session runs an example"
import_busybox orc
vm copy compose-examples/networks /home/user
vm user 'cd networks && export ORC_HOST=unix:///run/orc/orc.sock && orc up -d --wait'
expect 'The answer is 42' vm user curl -sS 127.0.0.1:8080/cgi-bin/page
expect 2 vm root "orc exec networks-web-1 awk '/^Seccomp:/ { print \$2 }' /proc/self/status"

step "a published port has a listening socket, which is what Lima forwards"
expect 'The answer is 42' vm user "curl -gsS \"\$(ss -Hltn sport 8080 | awk '{ print \$4; exit }')/cgi-bin/page\""
vm user 'cd networks && ORC_HOST=unix:///run/orc/orc.sock orc down'
expect '' vm root orc ps -aq
