# Stands in for Ryuk, whose image is on Docker Hub. `host` has the guest's curl with its libraries.
FROM example/busybox:1
COPY host /host
COPY reap.sh /
RUN printf '#!/bin/sh\nexec /host/ld-* --library-path /host /host/curl -fsS --unix-socket /var/run/docker.sock "$@"\n' >/bin/api && chmod +x /bin/api
CMD ["sh", "-c", "echo Started; exec nc -l -p 8080 -e sh /reap.sh"]
