# A Linux VM that runs orc's daemon for the macOS client. This template has not run on a Mac.
#
#   limactl start --name orc --param release=URL URL/orc.yaml
#
# The client finds the socket of the instance named `orc` without any configuration.
minimumLimaVersion: 2.2.0

base:
- template:_images/debian-13

param:
  # The URL of an orc release, or a directory below your home directory that holds its files.
  release: ""

# The path is the same in the VM, so that bind mounts work.
mounts:
- location: "~"
  writable: true

containerd:
  system: false
  user: false

provision:
# Lima's SSH session starts before the package creates the group `orc`, so the user owns the socket instead.
- mode: data
  path: /etc/systemd/system/orc.socket.d/lima.conf
  content: |
    [Socket]
    SocketUser={{.User}}
- mode: system
  script: |
    #!/bin/bash
    set -euo pipefail
    # Lima runs this at every boot.
    if command -v orc >/dev/null; then exit; fi
    release=${PARAM_release:?create the instance with --param release=URL}
    export DEBIAN_FRONTEND=noninteractive
    apt-get update || echo "installing without the recommended packages" >&2
    case $release in
    http://* | https://*) curl -fsSL "${release%/}/install.sh" ;;
    *) cat "$release/install.sh" ;;
    esac | sh -s "$release"

probes:
- description: orc's daemon to respond
  script: |
    #!/bin/sh
    exec orc --host unix:///run/orc/orc.sock info >/dev/null
  hint: See /var/log/cloud-init-output.log and `journalctl -u orc` in the VM.

portForwards:
- guestSocket: /run/orc/orc.sock
  hostSocket: "{{.Dir}}/sock/orc.sock"

message: |
  orc's daemon listens on unix://{{.Dir}}/sock/orc.sock
