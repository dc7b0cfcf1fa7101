#!/bin/bash
# Packages an orc binary with its man pages and shell completions: as a tarball, .deb and .rpm for Linux, a tarball for
# macOS, or a zip file for Windows. Afterwards DIRECTORY/SHA256SUMS lists all release files in DIRECTORY.
#
#   packaging/dist.sh BINARY DIRECTORY [TARGET [HOST_BINARY]]
#
# TARGET is the Rust target triple of BINARY. HOST_BINARY runs on this host, and writes the man pages and completions.
set -euo pipefail
if [ $# -lt 2 ] || [ $# -gt 4 ]; then
    echo "usage: $0 BINARY DIRECTORY [TARGET [HOST_BINARY]]" >&2
    exit 2
fi
binary=$(realpath -e "$1")
out=$(realpath -m "$2")
target=${3:-$(uname -m)-unknown-linux-gnu}
host_binary=$(realpath -e "${4:-$1}")
cd "$(dirname "$0")/.."
umask 022

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
# For dpkg and rpm, a pre-release sorts before its release only with a tilde.
package_version=${version/-/'~'}
architecture=${target%%-*}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
share=$root/usr/share

# Archives have no units, because those name the binary's path: `orc system install` writes them.
# They list only files, so that unpacking leaves the owners and modes of /usr/local's directories alone.
tarball() { # SYSTEM
    local name=orc-$version-$1-$architecture
    rm -f "$out"/orc-*-"$1-$architecture.tar.gz"
    (cd "$root" && find usr -type f | sort |
        tar --create --gzip --file "$out/$name.tar.gz" --transform "s/^usr/$name/" \
            --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" --files-from -)
}

zip_file() {
    local name=orc-$version-windows-$architecture
    rm -f "$out"/orc-*-"windows-$architecture.zip"
    mv "$root/usr" "$root/$name"
    find "$root" -exec touch --date "@$SOURCE_DATE_EPOCH" {} +
    (cd "$root" && find "$name" -type f | sort | TZ=UTC zip -q -X -@ "$out/$name.zip")
}

# A link to a file that is only in the source tree becomes its text and that path.
manual() { # DIRECTORY
    local page link paths=(README.md CHANGELOG.md SECURITY.md LICENSE-* docs compose-examples kubernetes-examples)
    mkdir -p "$1"
    # An example that was run has keys and data beside its files.
    { git ls-files -z --error-unmatch "${paths[@]}" 2>/dev/null || find "${paths[@]}" -type f -print0; } |
        sort -zu | xargs -0 cp --parents -t "$1"
    rm "$1"/compose-examples/{demo.sh,*/expect.txt}
    chmod -R u=rwX,go=rX "$1"
    while IFS=: read -r page link; do
        link=${link:2:-1}
        [ -e "$(dirname "$page")/${link%%#*}" ] ||
            sed -i "s|\[\([^]]*\)\]($link)|\1 (\`${link##*../}\` in the source)|g" "$page"
    done < <(grep -roE --include='*.md' '\]\([^):#][^):]*\)' "$1" | sort -u)
}

rpm_package() {
    rm -f "$out"/orc-*."$architecture.rpm"
    rpmbuild -bb --quiet --target "$architecture-linux" --define "_topdir $work/rpm" --define "_dbpath $work/rpm/db" \
        --define "_rpmdir $out" --define "orc_version $package_version" --define "orc_root $root" \
        --define "orc_packaging $PWD/packaging" packaging/rpm/orc.spec >/dev/null
}

deb_package() {
    local name=${architecture/x86_64/amd64} size
    name=${name/aarch64/arm64}
    rm -f "$out"/orc_*_"$name.deb"
    mv "$share"/zsh/{site-functions,vendor-completions}
    install -D -m 644 -t "$root/lib/systemd/system" packaging/systemd/*
    install -D -t "$root/DEBIAN" packaging/debian/{postinst,prerm,postrm}
    size=$(du --summarize --apparent-size -k "$root" | cut -f1)
    sed "s/@VERSION@/$package_version/; s/@ARCHITECTURE@/$name/; s/@SIZE@/$size/" \
        packaging/debian/control >"$root/DEBIAN/control"
    (cd "$root" && find lib usr -type f | sort | xargs md5sum >DEBIAN/md5sums)
    dpkg-deb --build --root-owner-group -Zgzip -z6 "$root" "$out/orc_${package_version}_$name.deb" >/dev/null
}

mkdir -p "$out" "$share"/{man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
manual "$share/doc/orc"
cat LICENSE-MIT LICENSE-APACHE src/client/dashboard/dist/licenses.txt >"$share/doc/orc/copyright"
"$host_binary" man "$share/man/man1" >/dev/null
gzip -9n "$share"/man/man1/*
"$host_binary" completion bash >"$share/bash-completion/completions/orc"
"$host_binary" completion zsh >"$share/zsh/site-functions/_orc"
"$host_binary" completion fish >"$share/fish/vendor_completions.d/orc.fish"

case $target in
*-linux-gnu)
    install -D --strip --strip-program "$architecture-linux-gnu-strip" "$binary" "$root/usr/bin/orc"
    tarball linux
    rpm_package
    deb_package
    ;;
*-apple-darwin)
    install -D "$binary" "$root/usr/bin/orc"
    tarball macos
    ;;
*-windows-gnu)
    install -D "$binary" "$root/usr/bin/orc.exe"
    rm -r "$share/man"
    zip_file
    ;;
*)
    echo "dist.sh: there is no package for $target" >&2
    exit 1
    ;;
esac

install -m 644 packaging/install.sh packaging/lima/orc.yaml "$out"
cd "$out"
sha256sum install.sh orc.yaml orc[-_][0-9]* >SHA256SUMS
printf '%s\n' "$out"/orc[-_][0-9]*
