services:
  queue:
    image: monitoring:1
    command: redis-server --protected-mode no
    deploy: &placement
      placement: {constraints: [node.labels.monitoring == true]}
  worker:
    image: monitoring:1
    command:
      - sh
      - -c
      - |
        prometheus-redis-exporter -redis.addr queue:6379 -check-single-keys jobs &
        until redis-cli -h queue get open | grep -q 1; do sleep 1; done
        while redis-cli -h queue brpoplpush jobs done 0; do :; done
    deploy: *placement
    x-orc-autoscale: {max: 5, metric: 'redis_key_size{key="jobs"}', port: 9121, target: 10, aggregate: max}
