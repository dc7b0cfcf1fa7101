#!/bin/sh -e
# Redis and Sentinel rewrite their configuration, which is kept in the image's VOLUME.
cd /data
case $1 in
sentinel*)
    [ -e redis.conf ] || printf '%s\n' 'port 6379' 'sentinel resolve-hostnames yes' 'sentinel announce-hostnames yes' \
        "sentinel announce-ip $1" 'sentinel monitor main redis1 6379 2' 'sentinel down-after-milliseconds main 4000' \
        'sentinel failover-timeout main 8000' >redis.conf
    exec redis-server redis.conf --sentinel
    ;;
*)
    if [ ! -e redis.conf ]; then
        printf '%s\n' 'protected-mode no' 'appendonly yes' 'appendfsync always' 'repl-diskless-sync-delay 0' "replica-announce-ip $1" >redis.conf
        [ "$1" = redis1 ] || echo 'replicaof redis1 6379' >>redis.conf
    fi
    exec redis-server redis.conf
    ;;
esac
