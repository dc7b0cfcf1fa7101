FROM example/nginx:1
COPY start.sh /
STOPSIGNAL SIGTERM
CMD ["sh", "/start.sh"]
