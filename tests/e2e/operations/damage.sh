#!/bin/bash
# Damages each stored file in turn while the daemon is stopped. Either `system check` names the file, or everything
# works without it. The user's data stays in both cases.
#
# With DAMAGE=all, each file is emptied, truncated and removed. Otherwise each kind of file gets one of the three.
# shellcheck source=tests/e2e/project/lib.sh
source "$SOURCE/tests/e2e/project/lib.sh"
data=$ORC_DATA_ROOT

put compose.yaml <<EOF
services:
  web:
    image: $I
    init: true
    restart: always
    command: httpd -f -h /named
    volumes: [named:/named, /anonymous]
    x-orc-route: {host: shop.localhost, port: 80, tls: auto}
volumes: {named: }
EOF
up
# A restore writes a snapshot.
quiet orc swarm init
quiet orc swarm backup backup
quiet orc swarm leave --force
quiet orc swarm recover --from backup
quiet orc service create -q --name db --init --mount src=db,dst=/named --mount dst=/anonymous "$I" sleep 1d
containers=$(orc ps -q)
for id in $containers; do orc exec "$id" sh -c 'echo precious | tee /row /named/row >/anonymous/row'; done
# A data container has never run.
unstarted=$(orc create -v /anonymous "$I")
echo precious | put row
quiet orc cp row "$unstarted:/anonymous"

works() {
    prints "$containers" orc ps -q && prints 'db 1/1' orc service ls --format '{{.Name}} {{.Replicas}}' &&
        [ "$(orc volume ls -q | wc -l)" = 5 ] && has shop_default orc network ls && has busybox orc images &&
        prints precious curl -sk --max-time 5 https://shop.localhost/row && has shop.localhost orc route ls
}
# Blobs and layers are named by their digests, and a missing segment by its pattern.
is_named() { orc system check 2>&1 | grep -qF "$(sed -E 's/-[0-9-]{20,}$/-/; s/^images.*([0-9a-f]{64}).*/\1/' <<<"$1")"; }
is_handled() { is_named "$1" || works; }

empty() { : >"$1"; }
# A log segment ends in zeros.
shorten() { truncate --size $(($(tr -d '\0' <"$1" | wc -c) / 2)) "$1"; }
remove() { rm "$1"; }

retry works
quiet orc system check
quiet orc daemon stop
files=$(cd "$data" && find . -path './images/*/*/*/*' -prune -o -name _data -prune -o -type f -printf '%P\n' | sort)
kinds=(remove shorten empty) seen='' count=0
for file in $files; do
    damages=("${kinds[@]}")
    if [ "${DAMAGE-}" != all ]; then
        kind=$(sed -E 's/[0-9a-f]{32,}/ID/g; s|^volumes/[^/]*|volumes|' <<<"$file")
        [ "$file" != "containers/$unstarted/container.json" ] || kind=unstarted
        [[ $seen != *"<$kind>"* ]] || continue
        seen+="<$kind>"
        case $file in
        */volume.json | */container.json | cluster/member.json | ingress/routes.json) damages=(remove) ;;
        *) damages=("${kinds[count % 3]}") ;;
        esac
    fi
    for damage in "${damages[@]}"; do
        [ -e "$data/$file" ] || continue
        count=$((count + 1))
        cp "$data/$file" saved
        "$damage" "$data/$file"
        quiet orc ps || fail "$damage $file: the daemon does not start"
        outcome=named
        if ! is_named "$file"; then
            outcome=recovered
            retry is_handled "$file" || fail "$damage $file: neither named nor recovered: $(orc system check 2>&1)"
        fi
        orc volume prune -af >/dev/null 2>&1 || true
        quiet orc daemon stop
        rows=$(find "$data" -xdev -name row -exec cat {} + | grep -c precious)
        [ "$rows" = 7 ] || fail "$damage $file: $rows of 7 files with data are left"
        echo "$damage $file: $outcome"
        if [ $outcome = named ] || [ ! -s "$data/$file" ]; then cp saved "$data/$file"; fi
    done
done
[ "$count" -gt 25 ] || fail "only $count cases"

# Stored markers decide about a directory without a record.
markers=$SOURCE/tests/fixtures/optional-members/markers
cp -R "$markers/." "$data"
retry works
retry test ! -e "$data/volumes/removed"
retry is_named "containers/$(ls "$markers/containers")/container.json"
rm -r "$data/containers/$(ls "$markers/containers")"
quiet orc daemon restart
retry works
quiet orc swarm leave --force
quiet orc rm -v "$unstarted"
quiet orc down -v
