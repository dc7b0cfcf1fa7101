# Each `OLD => NEW` is one edit. Every attribute that is compared on both targets has one; see coverage.rs.
name: shop
include: [include-a.yaml => include-b.yaml]
services:
  process:
    image: example/busybox:1 => example/other:1
    annotations: {note: a => b}
    attach: true => false
    cap_add: [NET_ADMIN => SYS_TIME]
    cap_drop: [MKNOD => NET_RAW]
    cgroup: private => host
    command: [1d => 2d]
    cpu_period: 50000 => 60000
    cpu_quota: 40000 => 50000
    cpu_shares: 512 => 256
    cpuset: "'0' => '0-0'"
    device_cgroup_rules: ["c 42:* r => c 43:* r"]
    devices: [{source: /dev/zero => /dev/full, target: /dev/a => /dev/b, permissions: r => rw}]
    dns: [127.0.0.53 => 127.0.0.54]
    dns_opt: ["ndots:2 => ndots:3"]
    dns_search: [a.test => b.test]
    domainname: a.test => b.test
    entrypoint: [sleep => /bin/sleep]
    env_file: [{path: a.env => b.env, required: true => false}, {path: quoted.env, format: "'' => raw"}]
    environment: [V=a => V=b]
    external_links: ["outside:a => outside:b"]
    extra_hosts: [a=127.0.0.2 => b=127.0.0.2]
    group_add: [5 => 6]
    healthcheck:
      test: echo a => echo b
      interval: 1h => 2h
      timeout: 20s => 30s
      retries: 2 => 4
      start_period: 1m => 2m
      start_interval: 200ms => 300ms
    hostname: a => b
    init: false => true
    label_file: a.env => b.env
    labels: {team: a => b}
    logging: {driver: json-file => local, options: {max-size: 1m => 2m}}
    mem_limit: 64m => 80m
    mem_reservation: 16m => 32m
    memswap_limit: 128m => 160m
    oom_score_adj: 500 => 600
    pids_limit: 50 => 60
    pull_policy: missing => never
    read_only: false => true
    security_opt: ["no-new-privileges:false => no-new-privileges:true"]
    shm_size: 1m => 2m
    stdin_open: false => true
    stop_grace_period: 0s => 1s
    stop_signal: SIGUSR1 => SIGKILL
    sysctls: {net.core.somaxconn: 500 => 600}
    tmpfs: [/a => /b]
    tty: false => true
    ulimits: {nofile: 500 => 600}
    user: "'5' => '6'"
    working_dir: /tmp => /var
  mounts:
    extends: {file: base-a.yaml => base-b.yaml, service: a => b}
    cpus: 0.5 => 0.6
    privileged: false => true
    healthcheck: {test: "true", interval: 1h, start_period: 1m, start_interval: 200ms, disable: false => true}
    configs: [{source: text => spare, target: /a => /b, uid: "'5' => '6'", gid: "'5' => '6'", mode: 256 => 288}, text, file, variable, named]
    secrets: [{source: variable => spare, target: a => b, uid: "'5' => '6'", gid: "'5' => '6'", mode: 256 => 288}, file, variable, named]
    volumes:
      - {type: volume => tmpfs, target: /type}
      - {type: volume, source: renamed, target: /c => /d, read_only: false => true, volume: {nocopy: false => true}}
      - {type: volume, source: outside, target: /outside, volume: {subpath: a => b}}
      - {type: volume, target: /anonymous, volume: {labels: {kind: a => b}}}
      - {type: image, source: $I, target: /image, image: {subpath: etc => var}}
      - {type: tmpfs, target: /scratch, tmpfs: {size: 1m => 2m, mode: 448 => 493}}
      - type: bind
        source: /etc/passwd
        target: /users
        read_only: true
        consistency: cached => delegated
        bind: {propagation: rprivate => private, create_host_path: false => true, recursive: enabled => disabled}
      - options:/options
      - driver:/driver
    post_start: &hooks
      - {command: echo a => echo b, user: "'5' => '6'", privileged: false => true, working_dir: /tmp => /var, environment: [V=a => V=b]}
    pre_stop: *hooks
  replicas:
    extends: {file: base-a.yaml, service: a}
    depends_on: {process: {condition: service_started => service_healthy, required: true => false, restart: false => true}}
    links: ["process:a => process:b"]
    networks: {default: {aliases: [c => d]}, renamed: {}, options: {}, outside: {}}
    deploy:
      replicas: 1 => 2
      labels: {owner: a => b}
      resources:
        limits: {cpus: 0.5 => 0.6, memory: 48m => 64m, pids: 40 => 50}
        reservations: {cpus: 0.01 => 0.02, memory: 8m => 16m}
      restart_policy: {condition: on-failure => any, delay: 1s => 2s, max_attempts: 2 => 3, window: 1m => 2m}
      rollback_config:
        parallelism: 1 => 2
        delay: 1s => 2s
        failure_action: pause => continue
        monitor: 1s => 2s
        max_failure_ratio: 0.1 => 0.2
        order: stop-first => start-first
  scaled: {extends: {file: base-a.yaml, service: a}, scale: 0 => 1}
  optional: {extends: {file: base-a.yaml, service: a}, profiles: [inactive => active]}
networks:
  renamed: {name: a => b}
  options: {internal: false => true, attachable: false => true, labels: {tier: a => b}}
  outside: {external: true => false}
volumes:
  renamed: {name: first => second}
  options: {driver_opts: {type: tmpfs, device: tmpfs, o: size=1m => size=2m}, labels: {tier: a => b}}
  driver: {driver: "'' => local"}
  outside: {name: outside, external: true => false}
secrets:
  file: {file: a.env => b.env}
  variable: {environment: A => B}
  named: {environment: A, name: a => b, labels: {kind: a => b}}
  spare: {environment: B}
configs:
  file: {file: a.env => b.env}
  variable: {environment: A => B}
  named: {environment: A, name: a => b, labels: {kind: a => b}}
  text: {content: a => b}
  spare: {content: spare}
