# Each service has an attribute that orc 0.1.0 hashed differently from Compose.
name: demo
services:
  bind: {image: busybox, volumes: ["/srv/a/:/a", "/srv/b/../c:/c:ro,z"]}
  hosts: {image: busybox, extra_hosts: [z=10.0.0.2, a=10.0.0.1], ports: [98-101]}
  limits: {image: busybox, ulimits: {core: 0}, deploy: {update_config: {delay: 0s}}}
  secret: {image: busybox, secrets: [s]}
  sidecar: {image: busybox, network_mode: "service:hosts", volumes_from: [bind]}
  socket: {image: busybox, use_api_socket: true}
  volume: {image: busybox, volumes: ["data:/data:z", /anonymous]}
networks:
  default: {ipam: {options: {a: b}}}
volumes:
  data: {driver_opts: {type: none, o: bind, device: /tmp/}}
secrets:
  s: {environment: PWD}
