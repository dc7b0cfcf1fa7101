#!/bin/bash
# Tests dist.sh and install.sh together: packages a small program for every target, and installs from a loopback server.
# install.sh gets a PATH in which uname and the package managers are fakes.
set -euo pipefail
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'kill "${server:-}" 2>/dev/null || true; rm -rf "$work"' EXIT
release=$work/release prefix="$work/the prefix"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
package_version=${version/-/'~'}

fail() {
    echo "error: tests/install.sh:${BASH_LINENO[-2]}: $*" >&2
    exit 1
}
same() { [ "$1" = "$2" ] || fail "got '$1', expected '$2'"; }
script() { printf '#!/bin/sh\n%s\n' "$2" | install -D /dev/stdin "$work/$1"; }

# The binary of a target prints its label.
package() { # TARGET LABEL
    script binary "echo $2"
    PATH=$work/strip:$PATH packaging/dist.sh "$work/binary" "$release" "$1" "$work/generator" >/dev/null
}

run() { # SYSTEM MACHINE TOOL-DIRECTORIES ARGUMENT...
    (cd "$work" && timeout 60 env -i "SYSTEM=$1" "MACHINE=$2" "TMPDIR=$work/tmp" "PATH=$3:tools" /bin/sh "$release/install.sh" "${@:4}" 2>&1)
}

installs() { # LABEL SYSTEM MACHINE [TOOL-DIRECTORIES [RELEASE]]
    local output
    output=$(run "$2" "$3" "${4:-gnu}" --prefix "$prefix" "${5:-$url}") || fail "$output"
    same "$(env "$prefix"/bin/orc*)" "$1"
    [ -s "$prefix/share/doc/orc/README.md" ] || fail "the documentation is missing"
    grep -roE --include='*.md' '\]\([^):#]+[)#]' "$prefix/share/doc/orc" | sort -u | while IFS=: read -r page link; do
        [ -e "${page%/*}/${link:2:-1}" ] || fail "$page has a dead link to ${link:2:-1}"
    done
}

refuses() { # MESSAGE SYSTEM MACHINE
    local before output
    before=$(find "$prefix" -printf '%p %i %C@\n')
    if output=$(run "$2" "$3" gnu --prefix "$prefix" "$url"); then fail "it succeeded: $output"; fi
    [[ $output == *"$1"* ]] || fail "got '$output', expected '$1'"
    same "$(find "$prefix" -printf '%p %i %C@\n')" "$before"
}

mkdir "$work"/{tools,gnu,other,tmp}
for tool in cat chmod cmp cp gzip mkdir mktemp mv rm tar unzip; do ln -s "$(command -v $tool)" "$work/tools"; done
for tool in curl sha256sum; do ln -s "$(command -v $tool)" "$work/gnu"; done
ln -s "$(command -v shasum)" "$work/other"
ln -s "$(command -v busybox)" "$work/other/wget"
# shellcheck disable=SC2016 # The scripts expand these.
{
    script tools/uname 'if [ "$1" = -s ]; then echo "$SYSTEM"; else echo "$MACHINE"; fi'
    script tools/id 'echo 0'
    script apt/apt-get 'test -s "$3" && echo "apt-get $1 ${3##*/}"'
    script dnf/dnf 'test -s "$3" && echo "dnf $1 ${3##*/}"'
    script generator 'if [ "$1" = man ]; then echo page >"$2/orc.1"; else echo "$2"; fi'
}
for architecture in x86_64 aarch64; do script "strip/$architecture-linux-gnu-strip" true; done
for target in {x86_64,aarch64}-{unknown-linux-gnu,apple-darwin} x86_64-pc-windows-gnu; do package "$target" "$target"; done

exec 3< <(exec timeout 300 python3 -u -m http.server --bind 127.0.0.1 --directory "$release" 0 2>/dev/null)
server=$!
read -r -t 60 _ _ _ _ _ port _ <&3
url=http://127.0.0.1:$port

# The release is complete, and the .rpm has the files of the .deb.
same "$(cd "$release" && sha256sum --check SHA256SUMS | cut -d: -f1 | sort)" "$(find "$release" -type f ! -name SHA256SUMS -printf '%f\n' | sort)"
rpm=(rpm --dbpath "$work/rpmdb" --query --package "$release/orc-$package_version-1.aarch64.rpm")
deb=$release/orc_${package_version}_arm64.deb
same "$("${rpm[@]}" --queryformat '%{ARCH}') $(dpkg-deb --field "$deb" Architecture)" 'aarch64 arm64'
same "$("${rpm[@]}" --queryformat '[%{FILEMODES:perms} %{FILENAMES}\n]' | grep ^- | sort)" \
    "$(dpkg-deb --contents "$deb" | awk '/^-/ { print $1, $6 }' | sed 's| \./lib| ./usr/lib|; s| \.| |; s/vendor-completions/site-functions/' | sort)"

# Each system gets its own file.
installs x86_64-pc-windows-gnu MINGW64_NT-10.0-22631 x86_64
rm "$prefix/bin/orc.exe"
installs aarch64-apple-darwin Darwin arm64 other
installs x86_64-apple-darwin Darwin x86_64 gnu "$url/"
installs aarch64-unknown-linux-gnu Linux aarch64 gnu "$release"
installs x86_64-unknown-linux-gnu Linux x86_64 gnu:apt
same "$(run Linux x86_64 gnu:apt "$url" | sed -n 1p)" "apt-get install orc_${package_version}_amd64.deb"
same "$(run Linux aarch64 gnu:apt "$url" | sed -n 1p)" "apt-get install orc_${package_version}_arm64.deb"
same "$(run Linux x86_64 gnu:dnf "$url" | sed -n 1p)" "dnf install orc-$package_version-1.x86_64.rpm"
same "$(run Linux aarch64 gnu:dnf "$url" | sed -n 1p)" "dnf install orc-$package_version-1.aarch64.rpm"
refuses 'architecture riscv64' Linux riscv64
refuses 'system FreeBSD' FreeBSD amd64

# It can be repeated, and it replaces a running binary.
installs x86_64-unknown-linux-gnu Linux x86_64
cp /bin/cat "$prefix/bin/orc"
coproc running { exec "$prefix/bin/orc"; }
echo started >&"${running[1]}" && read -r -t 60 _ <&"${running[0]}"
package x86_64-unknown-linux-gnu newer
installs newer Linux x86_64

# A release that cannot be verified changes nothing.
echo >>"$deb"
same "$(run Linux aarch64 gnu:apt "$url" || echo $?)" "install.sh: ${deb##*/} does not match its checksum in SHA256SUMS"$'\n1'
tarball=orc-$version-linux-aarch64.tar.gz
cp "$release/${tarball/aarch64/x86_64}" "$release/$tarball"
refuses "$tarball does not match its checksum" Linux aarch64
rm "$release/$tarball"
refuses "cannot get $url/$tarball" Linux aarch64
sed -i '/linux-x86_64/d; /macos/p' "$release/SHA256SUMS"
refuses 'lists no orc*-linux-x86_64.tar.gz' Linux x86_64
refuses 'lists both' Darwin arm64
rm "$release/SHA256SUMS"
refuses "cannot get $url/SHA256SUMS" Darwin arm64

same "$(ls -A "$work/tmp")" ''
echo "tests/install.sh: ok"
