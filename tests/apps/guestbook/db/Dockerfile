FROM example/busybox:1
VOLUME /v/image
CMD ["httpd", "-f", "-h", "/v"]
