# A site that keeps data in a volume. `orc up` runs it on a laptop, and
# `orc up -d --env-name production` adds compose.prod.yaml on the context `prod`.
x-orc-environments:
  production:
    context: ${PRODUCTION_CONTEXT:-prod}
    files: [compose.yaml, compose.prod.yaml]
    project_name: shop
    protected: true

services:
  web:
    image: ${REGISTRY:-}example/busybox:1
    command: sh -c 'date >>/data/starts && exec httpd -f -h /var/www'
    init: true
    restart: unless-stopped
    volumes: [data:/data]
    healthcheck: {test: wget -qO/dev/null 127.0.0.1, interval: 1s}
    x-orc-route: {host: shop.localhost, port: 80, tls: auto}

volumes:
  data:
