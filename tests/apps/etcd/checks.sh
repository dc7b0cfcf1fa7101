# shellcheck shell=bash
prepare() { import etcd; }
members() { for member in etcd1 etcd2 etcd3; do orc compose exec $member "$@" || echo failed; done | sort -u; }
write() { orc compose exec etcd1 etcdctl put "record/$1" value; }
count() { members sh -c 'etcdctl get --prefix record/ | grep -c record'; }
version() { members printenv V; }

crash() {
    if has . orc service ls -q; then
        expect 3 eval "orc compose ps --cluster --format '{{.Node}}' | sort -u | wc -l"
    fi
    orc compose exec etcd2 bash -c 'kill -KILL -1' || true
}
