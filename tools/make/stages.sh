#!/bin/bash
# Runs the stages of `make test-long`, which are targets of the Makefile in the working directory.
#
#   stages.sh 'ALL STAGES' [SELECTED STAGE]...
#
# A result is valid for one commit, working tree and value of OVERRIDES, which lists the variables given to make.
set -euo pipefail
read -ra all <<<"$1"
shift
[ $# != 0 ] || set -- "${all[@]}"
for stage; do
    [[ " ${all[*]} " == *" $stage "* ]] || { echo "unknown stage '$stage': the stages are ${all[*]}" >&2; exit 2; }
done
results=target/test-long
mkdir -p $results

# Prints the commit, followed by a digest of what differs from it.
revision() {
    local commit changes
    commit=$(git rev-parse --short=8 HEAD) || exit
    changes=$(
        git diff --binary --no-ext-diff HEAD
        git ls-files -z --others --exclude-standard | xargs -0r sha256sum -- 2>&1
        echo "${OVERRIDES-}"
    )
    echo "$commit${changes:++$(sha256sum <<<"$changes" | cut -c-8)}"
}

record() { echo "$current $1" >"$results/$stage"; }
has_passed() { grep -qsxF "$current passed" "$results/$stage"; }

summarize() {
    current=$(revision)
    printf '\n%-10s %-17s %s\n' STAGE COMMIT RESULT
    for stage in "${all[@]}"; do
        local commit=- result='not run'
        if [ -s "$results/$stage" ]; then
            read -r commit result <"$results/$stage"
            [ "$commit" = "$current" ] || result="outdated ($result)"
        fi
        printf '%-10s %-17s %s\n' "$stage" "$commit" "$result"
    done
}

current=$(revision)
trap 'summarize; exit 130' INT TERM
pending=()
for stage; do
    if has_passed; then
        echo "=== $stage has already passed"
    elif output=$(make --no-print-directory "needs-$stage" 2>&1); then
        pending+=("$stage")
    else
        printf '=== %s cannot run\n%s\n' "$stage" "$output"
        record "skipped: ${output%%$'\n'*}"
    fi
done

for stage in "${pending[@]}"; do
    echo "=== $stage"
    log=$results/$stage.log
    current=$(revision)
    record interrupted
    if ! make --no-print-directory "$stage" 2>&1 | tee "$log"; then
        record "failed: see $log"
    elif [ "$(revision)" != "$current" ]; then
        record "invalid: the working tree changed"
    elif skipped=$(grep --text --only-matching --max-count=1 'SKIPPED .*' "$log"); then
        record "incomplete: $skipped"
    else
        record passed
    fi
done

summarize
for stage; do has_passed || exit; done
