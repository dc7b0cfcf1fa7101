# shellcheck shell=bash
# What the stages of `make vm` share. A stage runs on the host, in the project's root, against a freshly booted guest.
set -Eeuo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
trap 'echo "FAILED: ${BASH_SOURCE[-1]}:$LINENO: $BASH_COMMAND" >&2' ERR

# The binary under test, and the directory of its packages.
ORC=${ORC:-target/dist/orc}
DIST=${DIST:-target/dist}
export VM_SUITE=${VM_SUITE:-bookworm} VM_ARCH=${VM_ARCH:-amd64}
guest=$VM_SUITE-$VM_ARCH
guest=${guest%-amd64}
export VM=${VM:-target/vm/$guest/guest} VM_BASE=${VM_BASE:-target/vm/$guest/base}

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

# Serves the packages at http://10.77.0.2:8000 until the guest stops.
serve_release() {
    vm neighbour python3 -m http.server --bind 10.77.0.2 --directory "$DIST" 8000 &>/dev/null &
    eventually vm neighbour curl -fsm 10 --noproxy '*' http://10.77.0.2:8000/SHA256SUMS
}

import_busybox() { # orc|docker
    vm copy target/images/busybox.tar /var/tmp
    [ "$VM_ARCH" = amd64 ] || vm root 'cd / && tar --delete -f /var/tmp/busybox.tar ./bin/busybox && tar -rf /var/tmp/busybox.tar ./bin/busybox'
    vm root "$1 import /var/tmp/busybox.tar example/busybox:1" >/dev/null
}

# Builds a test executable and installs it in the guest as /root/tests.
# The arguments are those of `make test`, so that nothing is compiled twice. For arm64, only the runtime is built.
copy_tests() { # TEST-TARGET
    local selection=(--workspace --all-features)
    if [ "$VM_ARCH" = arm64 ]; then
        selection=(--package orc-runtime --target aarch64-unknown-linux-gnu)
        export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    fi
    vm copy "$("${CARGO:-cargo}" test "${selection[@]}" --locked --no-run --message-format=json-render-diagnostics --test "$1" |
        sed -n 's/.*"kind":\["test"\].*"executable":"\([^"]*\)".*/\1/p')" /root/tests
}
