# Needs only BusyBox, so `make test` runs it.
x-base: &base {image: "example/busybox:1", init: true, stop_grace_period: 1s}
services:
  db:
    <<: *base
    image: guestbook
    build: db
    restart: always
    environment: {PASSWORD: pa$$$$word, FORMAT: "{{.Name}}"}
    volumes: [named:/v/named, /v/anonymous, ./data:/v/bound]
    healthcheck: {test: pidof httpd, start_period: 1m, start_interval: 300ms}
  migrate:
    <<: *base
    command: test -z "${BROKEN-}"
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *base
    command: httpd -f -p 8000
    user: "12:34"
    working_dir: /site
    scale: 2
    environment: [V]
    volumes: [./site:/site:ro]
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-orc-route: {host: guestbook.localhost, port: 8000}
volumes: {named: }
