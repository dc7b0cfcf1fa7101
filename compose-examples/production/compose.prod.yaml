# Create the backup password first, and keep a copy elsewhere: openssl rand -hex 32 >backup.key
x-orc-backup:
  repository: ${BACKUPS:-s3:https://s3.example.com/shop}
  password_file: ./backup.key
  schedule: "0 * * * *"
  verify: "@weekly"
  keep: {hourly: 24, daily: 30, monthly: 12}

x-orc-outdated: "@daily"

services:
  web:
    deploy:
      update_config: {order: start-first, failure_action: rollback}
      rollback_config: {order: start-first}
    # Two versions may append to /data at once. Never list the data of a database here.
    x-orc-concurrent: [/data]
    x-orc-route:
      host: ${DOMAIN:-shop.example.com}
      redirect_from: www.${DOMAIN:-shop.example.com}
      response_headers: {Strict-Transport-Security: max-age=31536000}
      compress: true
      rate_limit: {rate: 50, per_client: true}
    x-orc-backup:
      verify: test -s /data/starts

  report:
    image: ${REGISTRY:-}example/busybox:1
    command: wc -l /data/starts
    volumes: [data:/data:ro]
    x-orc-schedule: {cron: "0 6 * * *", timezone: Europe/Berlin}

volumes:
  data:
    # On a cluster, a second node has a copy that is at most about a minute old.
    x-orc-standby: {copies: 1, interval: 1m}
