x-site: &site
  image: notes
  pull_policy: never
  init: true
  secrets: [password]
  depends_on: {migrate: {condition: service_completed_successfully}}
services:
  db:
    image: example/postgres
    restart: always
    environment: {POSTGRES_PASSWORD: pa$$$$word}
    volumes: [/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, retries: 120}
  migrate:
    <<: *site
    build: {context: site, args: [V]}
    command: django-admin migrate
    environment: [BROKEN]
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *site
    command: django-admin runserver --noreload 0.0.0.0:8000
    scale: 2
    healthcheck: {test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/8000"], interval: 1s, retries: 120}
    x-orc-route: {host: notes.localhost, port: 8000}
  worker:
    <<: *site
    command: python3 -m notes.worker
    restart: always
secrets:
  password: {file: password.txt}
