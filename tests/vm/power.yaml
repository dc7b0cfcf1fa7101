name: power
services:
  db:
    image: postgres:1
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: example
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]

  layer:
    image: example/busybox:1
    restart: always
    command: sh -c 'mkdir -p /var/www/cgi-bin; cp /append /var/www/cgi-bin; chmod +x /var/www/cgi-bin/*; exec httpd -f -h /var/www'
    ports: ["8080:80"]
    configs: [append]

configs:
  append:
    content: |
      #!/bin/sh
      status='500 Error'
      echo "$$QUERY_STRING" | dd of=/var/www/rows oflag=append conv=notrunc,fsync && status='200 OK'
      printf 'Status: %s\r\n\r\n' "$$status"

volumes:
  data:
