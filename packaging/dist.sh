#!/bin/bash
# Packages an orc binary with its man pages and shell completions, as a tarball and as a Debian package.
#
#   packaging/dist.sh BINARY DIRECTORY
set -euo pipefail
if [ $# != 2 ]; then
    echo "usage: $0 BINARY DIRECTORY" >&2
    exit 2
fi
binary=$(realpath -e "$1")
out=$(realpath -m "$2")
cd "$(dirname "$0")/.."
umask 022

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
architecture=$(dpkg --print-architecture)
tarball=orc-$version-linux-$(uname -m)
# In a Debian version, a pre-release sorts before its release only with a tilde.
deb_version=${version/-/'~'}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
share=$root/usr/share
mkdir -p "$out" "$share"/{man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
rm -f "$out"/orc-*-linux-*.tar.gz "$out"/orc_*.deb

install -D --strip "$binary" "$root/usr/bin/orc"
install -D -m 644 -t "$share/doc/orc" README.md CHANGELOG.md
install -D -m 644 -t "$share/doc/orc/docs" docs/*.md
cat LICENSE-MIT LICENSE-APACHE src/dashboard/dist/licenses.txt >"$share/doc/orc/copyright"
"$binary" man "$share/man/man1" >/dev/null
gzip -9n "$share"/man/man1/*
"$binary" completion bash >"$share/bash-completion/completions/orc"
"$binary" completion zsh >"$share/zsh/site-functions/_orc"
"$binary" completion fish >"$share/fish/vendor_completions.d/orc.fish"

# The tarball has no units, because they name the binary's path: `orc system install` writes them.
# It lists only files, so that unpacking it leaves the owners and modes of /usr/local's directories alone.
(cd "$root" && find usr -type f | sort |
    tar --create --gzip --file "$out/$tarball.tar.gz" --transform "s/^usr/$tarball/" \
        --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" --files-from -)

mv "$share"/zsh/{site-functions,vendor-completions}
install -D -m 644 -t "$root/lib/systemd/system" packaging/systemd/*
install -D -t "$root/DEBIAN" packaging/debian/{postinst,prerm,postrm}
size=$(du --summarize --apparent-size -k "$root" | cut -f1)
sed "s/@VERSION@/$deb_version/; s/@ARCHITECTURE@/$architecture/; s/@SIZE@/$size/" \
    packaging/debian/control >"$root/DEBIAN/control"
(cd "$root" && find lib usr -type f | sort | xargs md5sum >DEBIAN/md5sums)
deb=orc_${deb_version}_$architecture.deb
dpkg-deb --build --root-owner-group -Zgzip -z6 "$root" "$out/$deb" >/dev/null

(cd "$out" && sha256sum "$tarball.tar.gz" "$deb" >SHA256SUMS)
printf '%s\n' "$out/$tarball.tar.gz" "$out/$deb"
