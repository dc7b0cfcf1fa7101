#!/bin/bash
# Fails unless this host meets all requirements, with one line for each that it does not.
#
#   require.sh REQUIREMENT...
#
# A requirement is one of the cases below, or a command.
set -uo pipefail
cargo=${CARGO:-cargo}

status=0
needs() {
    echo "needs $*" >&3
    status=1
}

for requirement; do
    name=${requirement#*:}
    case $requirement in
    root) [ "$(id -u)" = 0 ] || needs root ;;
    rust) "$cargo" --version || needs "Rust, with $cargo in PATH" ;;
    clippy | rustfmt) "$cargo" "${name#rust}" --version || needs "$name: run \`rustup component add $name\`" ;;
    cargo-*) "$cargo" "${name#cargo-}" --version || needs "$name: run \`cargo install --locked $name\`" ;;
    node) [ "$(node --print 'parseInt(process.versions.node)')" -ge 26 ] || needs "Node.js 26 or newer, with npm" ;;
    venv) python3 -c 'import ensurepip' || needs "Python 3 with venv and pip" ;;
    commit:*) git cat-file -e "$name^{commit}" || needs "Git and commit $name: run \`git fetch --unshallow\` in a clone" ;;
    headers:*) [ -e "/usr/$name/include/asm/unistd.h" ] || needs "the kernel headers for $name: run \`make deps-unit\`" ;;
    target:*)
        [ -d "$(rustc --print target-libdir --target "$name")" ] || rustup target add "$name" ||
            needs "Rust's standard library for $name: \`rustup target add $name\` failed"
        ;;
    service:*)
        command -v "$name" || [ ! -d /run/systemd/system ] ||
            needs "$name: install it yourself, because systemd will enable it for the whole machine"
        ;;
    *) command -v "$name" || needs "$name in PATH" ;;
    esac
done 3>&2 &>/dev/null
exit $status
