# shellcheck shell=bash
prepare() { :; }
write() { orc compose exec db sh -c "for volume in /v/*; do echo $1 >>\$volume/rows; done"; }
count() {
    for volume in named anonymous bound image; do
        at curl -fsS --max-time 10 -H 'Host: guestbook.localhost' "http://127.0.0.1/cgi-bin/rows?$volume" | sort -u | wc -l
    done | sort -u
}
version() { everywhere web sh -c "echo \$V" | sed -n 's/^2 //p'; }
crash() { orc compose exec db kill 1 || true; }
