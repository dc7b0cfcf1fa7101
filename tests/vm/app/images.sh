#!/bin/bash
# Builds the application's images from Debian packages, unless they are up to date, as DIRECTORY/NAME.tar in the format
# of `docker save`. Each is the busybox image plus one layer with a program and the libraries that it links.
#
#   tests/vm/app/images.sh DIRECTORY
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
busybox=$here/../../../target/images/busybox.tar
out=$(realpath -m "$1")
version=$(cat "$here"/{images.sh,app.py,postgres.sh} | sha256sum)
[ "$(cat "$out/version" 2>/dev/null)" != "$version" ] || exit 0
mkdir -p "$out"
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
chmod 755 "$work"

# Prints the paths, and those of the shared libraries that the files below them need.
with_libraries() { # PATH...
    printf '%s\n' "$@" lib64/ld-linux-x86-64.so.2
    find -L "$@" -type f \( -executable -o -name '*.so' \) \
        -exec chroot . /lib64/ld-linux-x86-64.so.2 --list /{} \; 2>/dev/null | sed -n 's|.* => /\([^ ]*\).*|\1|p'
}

digest() { sha256sum <"$1" | sed 's/^/sha256:/; s/ .*//'; }

image() { # NAME CONFIG PATH...
    with_libraries "${@:3}" | sort -u | tar --create --dereference --numeric-owner --file ../layer.tar --files-from -
    printf '{"architecture":"amd64","os":"linux","config":%s,"rootfs":{"type":"layers","diff_ids":["%s","%s"]}}' \
        "$2" "$(digest "$busybox")" "$(digest ../layer.tar)" >../config.json
    echo '[{"Config":"config.json","Layers":["busybox.tar","layer.tar"]}]' >../manifest.json
    tar --create --file "$out/$1.tar" --directory .. manifest.json config.json busybox.tar layer.tar
}

cp "$busybox" "$work"
mmdebstrap --quiet --variant=extract --include=nginx,postgresql-15,python3-flask,python3-psycopg2 bookworm "$work/root"
cd "$work/root"
# Absolute links would resolve on the host.
find . -lname '/*' -delete
ln -s ../lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 lib64/
find . -xtype l -delete

mkdir -p run var/{lib,log}/nginx
image nginx '{"Cmd":["nginx","-g","daemon off;"],"StopSignal":"SIGQUIT"}' usr/sbin/nginx run var/{lib,log}/nginx

install -D -m 644 -t code "$here/app.py"
# Importing the application leaves its modules' bytecode in the image.
env -i PYTHONPATH=/code "$(command -v chroot)" . /usr/bin/python3 -m flask --app app routes >/dev/null
image flask '{"Cmd":["python3","-m","flask","run","--host","0.0.0.0"],"WorkingDir":"/code","User":"nobody"}' \
    code usr/bin/python3 usr/lib/python3{,.11}

install "$here/postgres.sh" entrypoint
install -d -o 999 -g 999 -m 700 var/lib/postgresql/data
printf 'root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n' >etc/passwd
image postgres '{"Cmd":["/entrypoint"],"User":"postgres","StopSignal":"SIGINT",
    "Env":["PATH=/usr/lib/postgresql/15/bin:/bin","PGDATA=/var/lib/postgresql/data","TZ=UTC"]}' \
    entrypoint etc/passwd var/lib/postgresql usr/share/{postgresql/15,zoneinfo/UTC} \
    usr/lib/postgresql/15/{bin/{postgres,initdb,pg_isready,pgbench,pg_amcheck,psql},lib/{plpgsql,dict_snowball,amcheck}.so}

echo "$version" >"$out/version"
