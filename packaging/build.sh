#!/bin/bash
# Builds orc for one target and prints the binary's path. `make dist` and `make cross` install the compilers first.
#
#   packaging/build.sh TARGET [PROFILE]
#
# TARGET is a Rust target triple, or `client` for the client-only build for this host. PROFILE is dev, release
# (the default) or lto.
set -euo pipefail
cd "$(dirname "$0")/.."

die() {
    echo "build.sh: $*" >&2
    exit 1
}

[ $# = 1 ] || [ $# = 2 ] || die "usage: $0 TARGET [PROFILE]"
target=$1
profile=${2:-release}
host=$(rustc --print host-tuple)
cargo=${CARGO:-cargo}
command=(build)
binary=orc

case $target in
x86_64-unknown-linux-gnu | aarch64-unknown-linux-gnu)
    # Only the final link is static, so the dependencies are those of an ordinary build.
    # Without fat LTO, arm64 has more GOT entries than the static glibc can address, and links dynamically.
    command=(rustc)
    case $target/$profile in
    */lto | x86_64-*/release) linker=(-- -C target-feature=+crt-static) ;;
    esac
    # Packed relocations save several MiB of the file and of memory. An older static glibc would not apply them.
    if [[ $target/$profile == x86_64-*/@(lto|release) ]] && { echo glibc 2.36 && getconf GNU_LIBC_VERSION; } | sort -CV; then
        linker+=(-C 'link-arg=-Wl,-z,pack-relative-relocs')
    fi
    [ "$target" = "$host" ] || export "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$target")_LINKER=${target/-unknown/}-gcc"
    ;;
client)
    command=(build --no-default-features)
    target=$host
    ;;
x86_64-pc-windows-gnu)
    binary=orc.exe
    ;;
x86_64-apple-darwin | aarch64-apple-darwin)
    # Zig has Apple's C library, but no frameworks. The stubs list what orc imports from them:
    # add any symbol that the linker reports as undefined.
    cargo='cargo-zigbuild'
    command=(rustc)
    linker=(-- -L "framework=$PWD/packaging/macos")
    PATH=$PWD/target/zig/bin:$PATH
    ;;
*) die "unsupported target $target: contributing/packages.md lists the targets" ;;
esac

directory=${CARGO_TARGET_DIR:-target}
# With --target, the client-only build does not replace the binary that the tests use.
if [ "$1" != "$host" ]; then
    command+=(--target "$target")
    directory+=/$target
    tools/make/require.sh "target:$target"
fi

"$cargo" "${command[@]}" --locked --profile "$profile" --package orc --bin orc "${linker[@]}" >&2
echo "$directory/${profile/#dev/debug}/$binary"
