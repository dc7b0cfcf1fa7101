#!/bin/sh
# Responds with its version $V and what it received. With V=bad, it fails. SIGTERM ends it in mid-request.
status=200
[ "$V" != bad ] || status=500
echo ok >/var/www/slow
cat >/nginx.conf <<END
daemon off;
master_process off;
events {}
http {
    log_format brief '\$request_method \$request_uri';
    access_log /dev/stdout brief;
    limit_req_zone \$request_uri zone=slow:1m rate=1r/m;
    server {
        listen 8000;
        listen 8001 http2;
        location / { return $status "$V\n"; }
        location /echo {
            return 200 "$V \$server_protocol \$http_host \$request_uri \$http_x_forwarded_proto \$http_x_forwarded_for \$http_x_orc_caller\n";
        }
        location /trace { return 200 "\$http_traceparent\n"; }
        location /slow { root /var/www; limit_req zone=slow burst=9; }
    }
}
END
exec nginx -c /nginx.conf -e stderr
