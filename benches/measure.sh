# shellcheck shell=bash
# What the benchmark scripts share. Samples are files in the working directory.

measure() { # NAME COMMAND...
    local start=${EPOCHREALTIME/./}
    "${@:2}" </dev/null >"${LOG:-log}" 2>&1 || { cat "${LOG:-log}"; exit 1; }
    echo $((${EPOCHREALTIME/./} - start)) >>"$1.times"
}

# In milliseconds.
median() { sort -n "$1.times" | awk '{ times[NR] = $1 } END { printf "%.1f", times[int(NR / 2) + 1] / 1000 }'; }

# Prints a line for report.sh. TARGET is `<= NUMBER`, `>= NUMBER` or empty.
figure() { # TITLE VALUE UNIT TARGET DETAILS
    echo "figure | $1 | $2 | $3 | $4 | $5"
}

quotient() { awk "BEGIN { printf \"%.2f\", $1 / $2 }"; }

ratio() { # TITLE TARGET NAME NAME
    local first second
    first=$(median "$3") second=$(median "$4")
    figure "$1" "$(quotient "$first" "$second")" x "$2" "$first ms / $second ms"
}
