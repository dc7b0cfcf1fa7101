# Two services share one host name, with HTTPS from a local CA. Neither publishes a port.
# Open https://shop.localhost, or https://shop.localhost:8443 with a rootless daemon.
services:
  web:
    image: ${REGISTRY:-}example/busybox:1
    command: httpd -f -h /var/www
    init: true
    x-orc-route: {host: shop.localhost, port: 80, tls: auto}

  api:
    image: ${REGISTRY:-}example/busybox:1
    command: sh -c 'echo "3 orders" > /tmp/orders && exec httpd -f -h /tmp'
    init: true
    x-orc-route: {host: shop.localhost, path: /api, strip_prefix: true, port: 80, tls: auto}
