# shellcheck shell=bash
prepare() {
    import django
    orc tag "$(orc load -qi "$SOURCE/target/vm/images/postgres.tar" | grep -o 'sha256:.*')" example/postgres
}
request() { at curl -fsS --max-time 10 -H 'Host: notes.localhost' "http://127.0.0.1/$1" "${@:2}"; }
write() { request "write/$1" -X POST; }
count() { request count; }
version() { request version; }
crash() { orc compose exec db kill -QUIT 1 || true; }
