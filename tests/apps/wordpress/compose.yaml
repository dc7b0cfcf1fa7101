services:
  db:
    image: example/mariadb
    restart: always
    env_file: db.env
    command: sh /start.sh
    volumes: [./mysql:/var/lib/mysql, ./mariadb.sh:/start.sh:ro]
    healthcheck: {test: 'mariadb -h 127.0.0.1 -u wordpress -p"$$PASSWORD" -e "select 1"', interval: 1s, retries: 120}
  wordpress:
    image: example/wordpress
    command: php-fpm8.2 --nodaemonize --fpm-config /fpm.conf${BROKEN:+.missing}
    env_file: db.env
    environment: [V]
    volumes: [./fpm.conf:/fpm.conf, ./config.php:/etc/wordpress/config-default.php:ro]
    depends_on: {db: {condition: service_healthy}}
    healthcheck: {test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/9000"], interval: 1s, retries: 60}
    deploy:
      replicas: 2
      update_config: {order: start-first, failure_action: rollback, monitor: 1s}
  nginx:
    image: example/wordpress
    command: [nginx, -g, daemon off;]
    tmpfs: [/var/log/nginx]
    ports: ["8080:80"]
    volumes: [./conf.d:/etc/nginx/sites-enabled:ro]
    depends_on: [wordpress]
