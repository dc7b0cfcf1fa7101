# shellcheck shell=bash
prepare() { import mariadb && import wordpress; }
request() { at curl -fsS --max-time 30 "http://127.0.0.1:8080/$1" "${@:2}"; }
posts() { request 'index.php?rest_route=/wp/v2/posts&per_page=100&_fields=title'; }
count() { posts | grep -o 'record [0-9]*' | sort -u | wc -l; }
version() { request wp-login.php --head | sed -n 's/^X-Version: \([0-9]*\).*/\1/p'; }
crash() { orc compose exec db sh -c 'kill -SEGV 1' || true; }

write() {
    has title posts || request 'wp-admin/install.php?step=2' -o /dev/null \
        -d 'weblog_title=Shop&user_name=admin&admin_password=secret&admin_password2=secret&pw_weak=1&admin_email=admin@example.test'
    orc compose exec -e HTTP_HOST=localhost wordpress php -r \
        "require '/usr/share/wordpress/wp-load.php'; if (wp_insert_post(['post_title' => 'record $1', 'post_status' => 'publish'])) echo 'post-stored';" | grep post-stored
}
