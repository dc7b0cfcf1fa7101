# shellcheck shell=bash
# Checks that a problem reaches every place that shows problems.

# start_webhook ADDRESS: sets $ALERTS, the daemon's setting that sends its alerts to the file `events`.
start_webhook() {
    python3 "$SOURCE/tests/e2e/operations/webhook.py" "$1" &>/dev/null &
    _webhook=$!
    export ALERTS="{\"delay\": \"1s\", \"url\": \"http://$1:9099/events\"}"
}

stop_webhook() { kill "$_webhook"; }

# reported SERVICE PATTERN [ORC_FLAG]...: awaits the pattern in an alert, `why`, `doctor` and the dashboard's list.
reported() {
    local service=$1 pattern=$2 orc=(env orc "${@:3}") dashboard url
    : >dashboard.log
    "${orc[@]}" ui --no-open &>dashboard.log &
    dashboard=$!
    retry grep "Needs attention.*$pattern" events
    retry has "$pattern" "${orc[@]}" why "$service"
    retry has "^warn .*$pattern" "${orc[@]}" doctor
    retry grep token= dashboard.log
    url=$(grep token= dashboard.log)
    retry has "$pattern" curl -fsS -H "Authorization: Bearer ${url#*=}" "${url%#*}api/docker/orc/v1/attention"
    kill "$dashboard"
    wait "$dashboard" 2>/dev/null || true
}
