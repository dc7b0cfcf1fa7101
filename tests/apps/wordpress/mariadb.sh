#!/bin/sh -e
[ -d /var/lib/mysql/mysql ] || mariadb-install-db --no-defaults --datadir=/var/lib/mysql --skip-name-resolve --skip-test-db --force
cat >/tmp/init.sql <<EOF
CREATE DATABASE IF NOT EXISTS wordpress;
CREATE USER IF NOT EXISTS wordpress IDENTIFIED BY '$PASSWORD';
GRANT ALL ON wordpress.* TO wordpress;
EOF
exec mariadbd --no-defaults --user=root --datadir=/var/lib/mysql --socket=/tmp/socket --skip-name-resolve --innodb-log-file-size=8M --init-file=/tmp/init.sql
