# shellcheck shell=bash
# What the stages of `make vm` share. A stage runs on the host, in the project's root, against a freshly booted guest.
set -Eeuo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
trap 'echo "FAILED: ${BASH_SOURCE[-1]}:$LINENO: $BASH_COMMAND" >&2' ERR

# The binary under test, and the directory of its packages.
ORC=${ORC:-target/dist/orc}
DIST=${DIST:-target/dist}
export VM_SUITE=${VM_SUITE:-bookworm}

vm() { tests/vm/vm.sh "$@"; }

step() { printf -- '--- [%4ds] %s\n' "$SECONDS" "$*"; }

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

expect() { # OUTPUT COMMAND...
    local actual
    actual=$("${@:2}") || fail "\`${*:2}\` exited with $?: $actual"
    [ "$actual" = "$1" ] || fail "\`${*:2}\` printed '$actual', expected '$1'"
}

expect_failure() { # MESSAGE-PATTERN COMMAND...
    local actual
    if actual=$("${@:2}" 2>&1); then fail "\`${*:2}\` succeeded: $actual"; fi
    grep -qiE "$1" <<<"$actual" || fail "\`${*:2}\` printed '$actual', expected a match of '$1'"
}

eventually() { # COMMAND...
    for _ in {1..200}; do
        if "$@" &>/dev/null; then return; fi
        sleep 3
    done
    "$@" || fail "\`$*\` never succeeded"
}

install_deb() {
    vm copy "$DIST"/orc_*.deb /var/tmp/orc.deb
    vm user 'sudo apt-get install -qq -o Dpkg::Use-Pty=0 --reinstall /var/tmp/orc.deb'
}

import_busybox() { # orc|docker
    vm copy target/images/busybox.tar /var/tmp
    vm root "$1 import /var/tmp/busybox.tar example/busybox:1" >/dev/null
}

# Builds a test executable and installs it in the guest as /root/tests.
# The arguments are those of `make test`, so that nothing is compiled twice.
copy_tests() { # TEST-TARGET
    vm copy "$("${CARGO:-cargo}" test --workspace --all-features --locked --no-run --message-format=json-render-diagnostics --test "$1" |
        sed -n 's/.*"kind":\["test"\].*"executable":"\([^"]*\)".*/\1/p')" /root/tests
}
