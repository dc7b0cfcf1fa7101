# shellcheck shell=bash
# The functions of every transcript; README.md describes them. Their variables start with an underscore, so that
# they do not hide those of the command.

retry() {
    local _end=$((SECONDS + 55)) _start _pause
    [ $# != 1 ] || set -- eval "$1"
    while [ $SECONDS -lt $_end ]; do
        _start=${EPOCHREALTIME/[.,]/}
        if "$@" &>/dev/null; then return 0; fi
        # In proportion to the attempt, which leaves the CPU to the awaited work.
        _pause=$((100 + (${EPOCHREALTIME/[.,]/} - _start) * 3 / 1000))
        sleep "0.$((_pause > 999 || _pause < 100 ? 999 : _pause))"
    done
    "$@" || return
}

eventually() {
    local _script=$* _output _status=0
    # shellcheck disable=SC2016
    retry '_output=$(eval "$_script")' || _status=$?
    [ -z "$_output" ] || echo "$_output"
    return $_status
}

has() {
    local _output
    # The dot preserves empty lines at the end.
    _output=$("${@:2}" 2>&1; echo .) || true
    if printf %s "${_output%.}" | grep -- "$1" >/dev/null; then return 0; fi
    # Only `retry` shows why, since other callers may expect the failure.
    [ -z "${_end:-}" ] || printf 'no line matches %s in:\n%s' "$1" "${_output%.}" >&2
    return 1
}

quiet() {
    local - _output _status
    set +e
    # Not as a condition, which would hide the failures within a function.
    _output=$("$@" 2>&1)
    _status=$?
    [ $_status = 0 ] || echo "$_output"
    return $_status
}

fails() {
    local _status=0
    "$@" || _status=$?
    # 127 is a misspelled command.
    [ $_status != 0 ] && [ $_status != 127 ]
}

matching() { grep "$@" || [ $? = 1 ]; }
