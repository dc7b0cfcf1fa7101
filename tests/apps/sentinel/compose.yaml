x-redis: &redis
  image: example/redis${BROKEN:+:missing}
  pull_policy: never
  restart: always
  environment: [V]
  entrypoint: sh /start.sh
  volumes: [./start.sh:/start.sh:ro]
  healthcheck: {test: redis-cli ping, interval: 1s, retries: 60}
services:
  redis1: {<<: *redis, command: redis1}
  redis2: {<<: *redis, command: redis2}
  sentinel1: {<<: *redis, command: sentinel1, depends_on: [redis1, redis2]}
  sentinel2: {<<: *redis, command: sentinel2, depends_on: [redis1, redis2]}
  sentinel3: {<<: *redis, command: sentinel3, depends_on: [redis1, redis2]}
