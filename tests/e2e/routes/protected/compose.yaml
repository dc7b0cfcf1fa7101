name: site
secrets:
  users: {file: users}
  staff: {file: staff.crt}
  guests: {file: guests.crt}
  backend: {file: web.test.pem}
  front: {file: front.pem}
configs:
  nginx: {file: web.conf}
services:
  web:
    image: example/nginx:1
    command: nginx -c /nginx -e stderr
    stop_signal: SIGTERM
    configs: [nginx]
    secrets: [backend]
    x-orc-route:
      - {host: www.site.test, port: 8000, tls: {secret: front}, compress: true, share_auth: ["${SHARE:-wiki}"]}
      - {host: www.site.test, port: 8000, path: /admin, basic_auth: {secret: users, realm: Staff}, access_log: true}
      - {host: www.site.test, port: 8000, path: /office, allow_from: ["${OFFICE:-127.0.1.0/24}"], deny_from: [127.0.1.13]}
      - {host: sso.site.test, port: 8000, forward_auth: {service: "web:8001", path: /check, response_headers: [Remote-User], sign_in: "https://login.test/?rd=$$escaped_request_uri"}}
      - {host: sso.site.test, port: 8000, path: /broken, forward_auth: {service: "web:8002", path: /check}}
      - {host: staff.site.test, port: 8000, tls: {secret: front}, https_redirect: false, client_certificate: {ca: staff}}
      - {host: guests.site.test, port: 8000, tls: {secret: front}, client_certificate: {ca: guests, optional: true}}
      - {host: tls.site.test, port: 8443, backend_tls: {ca: staff, name: web.test}}
      - {host: tls.site.test, port: 8443, path: /h2, h2c: true, backend_tls: {ca: staff, name: "spiffe://test/web"}}
      - {host: tls.site.test, port: 8443, path: /name, backend_tls: {ca: staff, name: other.test}}
      - {host: tls.site.test, port: 8443, path: /ca, backend_tls: {ca: guests, name: web.test}}
      - {host: "*.site.test", port: 8000, tls: {secret: front}}
      - {host: api.site.test, port: 8000, path: /v1, strip_prefix: true, max_body_size: 1k, cors: {origins: ["https://*.site.test"]}}
