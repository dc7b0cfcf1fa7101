# shellcheck shell=bash
prepare() { import redis --change 'VOLUME /data'; }
client() { orc compose exec sentinel1 timeout 10 redis-cli "$@"; }
primary() { client sentinel get-master-addr-by-name main </dev/null | head -1; }
# A write counts once the replica has it.
write() { printf 'sadd records %s\nincr writes\nwait 1 3000\n' "$1" | client -h "$(primary)" | tail -1 | grep -x 1; }
count() { for server in redis1 redis2; do client -h $server scard records; done | sort -u; }
version() { for service in redis1 redis2 sentinel1 sentinel2 sentinel3; do orc compose exec $service printenv V; done | sort -u; }

# The primary hangs until Sentinel has promoted the replica.
crash() {
    local old new=redis1
    old=$(primary)
    [ "$old" = redis2 ] || new=redis2
    retry has "^$new" client sentinel replicas main
    quiet orc compose pause "$old"
    expect $new primary
    quiet orc compose unpause "$old"
}
