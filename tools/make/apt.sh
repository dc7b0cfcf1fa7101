#!/bin/bash
# Installs the Debian packages that are missing, and waits while another process holds one of apt's locks.
#
#   apt.sh [COMMAND:]PACKAGE...
#
# With COMMAND, any installation of that command will do.
set -euo pipefail
lock_timeout=1800

missing=()
for argument; do
    if [[ $argument == *:* ]]; then
        command -v "${argument%:*}" >/dev/null
    else
        [[ $(dpkg-query --show --showformat '${Status}' "$argument" 2>/dev/null) == *'ok installed'* ]]
    fi || missing+=("${argument#*:}")
done
[ ${#missing[@]} != 0 ] || exit 0
"$(dirname "$0")/require.sh" root apt-get || { echo "cannot install ${missing[*]}" >&2; exit 1; }

# DPkg::Lock::Timeout covers neither the lock of the lists nor that of the archives, and all errors have one exit code.
apt_get() {
    local output announced=
    # In runlevel 1, no package starts its service.
    until output=$(LC_ALL=C DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get -qq "$@" 2>&1); do
        if [[ $output != *'Could not get lock'* ]] || ((SECONDS > lock_timeout)); then
            echo "$output" >&2
            exit 1
        fi
        [ -n "$announced" ] || echo "waiting up to ${lock_timeout}s for apt: ${output%%$'\n'*}" >&2
        announced=1
        sleep 1
    done
}

echo "installing ${missing[*]}" >&2
apt_get update
apt_get install --yes --no-install-recommends "${missing[@]}"
