# No member becomes healthy before it has found another.
x-member: &member
  image: example/etcd${BROKEN:+:missing}
  pull_policy: never
  restart: always
  init: true
  entrypoint: [sh, -c, 'exec etcd --name $$0 --initial-advertise-peer-urls http://$$0:2380 --advertise-client-urls http://$$0:2379']
  environment:
    V:
    ETCD_DATA_DIR: /data
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  healthcheck: {test: etcdctl endpoint health, interval: 2s, retries: 60}
services:
  etcd1: {<<: *member, command: etcd1, volumes: [data1:/data]}
  etcd2: {<<: *member, command: etcd2, volumes: [data2:/data]}
  etcd3: {<<: *member, command: etcd3, volumes: [data3:/data]}
volumes: {data1: , data2: , data3: }
