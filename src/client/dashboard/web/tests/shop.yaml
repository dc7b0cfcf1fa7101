name: shop
x-service: &service
  image: example/busybox:1
  init: true
services:
  web:
    <<: *service
    command: sh -c 'httpd -p 80; i=0; while sleep 0.5; do echo "GET /cart/$$((i += 1)) 200 $$RELEASE"; done'
    environment: { RELEASE: "${RELEASE:-one}" }
    ports: ["8080:80"]
    x-orc-route: { host: shop.localhost, port: 80 }
    depends_on: [api]
    networks: [front]
  api:
    <<: *service
    command: httpd -f -p 80
    depends_on: [db, cache]
    networks: [front, back]
  cache:
    <<: *service
    command: sleep 1d
    networks: [back]
  db:
    <<: *service
    command: sleep 1d
    environment: { DB_PASSWORD: hunter2 }
    mem_limit: 64m
    volumes: ["data:/data"]
    networks: [back]
networks: { front: {}, back: {} }
volumes: { data: {} }
