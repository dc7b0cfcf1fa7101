# shellcheck shell=bash
# The helpers of the transcripts, for scripts. They need $SOURCE and $TARGET.
set -eEu
trap 'echo "failed at line $LINENO of ${BASH_SOURCE[0]}: $BASH_COMMAND" >&2' ERR
# shellcheck source=tests/transcript/helpers.sh
. "$SOURCE/tests/transcript/helpers.sh"
eval "$(sed -n 's/^[$>] //p' "$SOURCE/tests/e2e/project/prelude.txt")"

fail() {
    echo "FAILED: $*" >&2
    orc compose ps -a >&2
    orc compose logs --tail 15 >&2
    exit 1
}

prints() { [ "$("${@:2}")" = "$1" ]; }

# Waits until a command prints exactly this.
expect() { retry prints "$@" || fail "\`${*:2}\` printed \`$("${@:2}" 2>&1)\`, not \`$1\`"; }

# Runs a command in every replica of a service, and counts equal answers.
everywhere() { # SERVICE COMMAND...
    local id
    for id in $(orc compose ps -q "$1"); do orc exec "$id" "${@:2}"; done | sort | uniq -c | xargs
}

# Drains a node until its tasks have stopped, and activates it again.
drain() {
    quiet orc node update --availability drain "$1"
    retry prints '' "$1" orc ps -q --filter label=com.docker.stack.namespace || fail "tasks stay on $1"
    quiet orc node update --availability active "$1"
}

# Runs SeaweedFS until the script ends, and exports a repository on it with its credentials.
start_s3() {
    local address=192.0.2.1
    ip address add $address/32 dev lo
    export AWS_ACCESS_KEY_ID=orc AWS_SECRET_ACCESS_KEY=secret-of-the-test RESTIC_REPOSITORY=s3:http://$address:8333/backups/shop
    mkdir s3
    # Its parts talk through sockets with fixed names in /tmp, which would connect the servers of several tests.
    unshare --mount sh -c 'mount --bind s3 /tmp && cd /tmp && exec "$@"' - \
        weed server -dir=/tmp -ip=$address -s3 -master.volumeSizeLimitMB=256 -volume.max=100 &>weed.log &
    server=$!
    trap 'kill -9 $server' EXIT
    retry curl -fs --aws-sigv4 aws:amz:us-east-1:s3 -u $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY -H x-amz-content-sha256:UNSIGNED-PAYLOAD -X PUT http://$address:8333/backups
}
