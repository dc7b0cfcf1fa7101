#!/bin/bash
# Builds and runs all tests of `make test`, in lanes that run side by side.
# The output ends with the time of each lane, the slowest tests, the skipped tests and the details of every failure.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

# Always the whole workspace: a selection of packages has other features, and would be compiled again.
cargo_test=("${CARGO:-cargo}" test --workspace --all-features --locked --no-fail-fast)
target=${CARGO_TARGET_DIR:-target}
logs=$target/test-logs
edits=edits_match_the_model
mapfile -t skip_slow < <(sed -n 's/^e2e/--skip=&/p' tests/slow.txt)

# lane NAME THREADS COMMAND...
lane() {
    local started=$SECONDS result=0
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-$2} "${@:3}" 2>&1 | tee "$logs/$1.log" || result=1
    printf '%7d %7d  %s\n' $started $((SECONDS - started)) "$1" >>"$logs/lanes"
    return $result
}

report_times() {
    printf '\n%7s %7s  %s\n' start seconds phase
    sort -n "$logs/lanes"
    printf '%7d %7d  %s\n\n%7s  %s\n' 0 $SECONDS total seconds 'slowest tests, while others ran beside them'
    {
        cat "$TEST_TIMES"
        sed -n 's/^test \(.*\) on orc (\([0-9]*\)s).*/\2 \1/p' "$logs/compat.log"
        awk '$1 == "Running" { name = $NF; gsub(/.*\/|-[0-9a-f]*\)/, "", name) }
            /^test result:/ { print int($NF), "all tests of", name }' "$logs"/{unit,integration}.log
    } | sort -rn | awk 'NR <= 20 { seconds = $1; $1 = ""; printf "%7d %s\n", seconds, $0 }'
}

rm -rf "$logs" && mkdir -p "$logs" || exit
TEST_TIMES=$(realpath "$logs")/tests
export TEST_TIMES
status=0

# The set-up waits for downloads or uses one core.
lane set-up 1 make --no-print-directory --jobs=1 format deps-test web-check app-images &
setup=$!
lane build 1 make --no-print-directory all-targets || status=1
wait $setup || { tail -n 40 "$logs/set-up.log"; exit 1; }
[ "$status" = 0 ] || exit 1

# The end-to-end tests often wait, so all the others run beside them.
{
    # The crates' integration tests (every test target but `orc`) compare the mount table before and after.
    # They come first, so that their mount namespace has no copy of another test's mounts.
    lane integration "$(nproc)" unshare --mount "${cargo_test[@]}" --test '[!o]*' -- --skip=$edits || status=1
    lane install 1 tests/install.sh || status=1
    lane compat $((($(nproc) + 1) / 2)) "$target/debug/compat" orc tests/compat/scenarios/*.txt && exit "$status"
} &
scenarios=$!
{
    lane unit "$(nproc)" "${cargo_test[@]}" --lib --bins || status=1
    lane make 1 make --no-print-directory make-check || status=1
    lane doc 1 nice make --no-print-directory doc-check && exit "$status"
} &
unit=$!
# These never wait, so they get the CPU time that the others leave. All five start at once, so that none is left
# to run alone at the end.
lane edits 5 nice -n 19 "${cargo_test[@]}" --test edits -- $edits &
sequences=$!
lane e2e $(($(nproc) + 2)) "${cargo_test[@]}" --test orc -- --exact "${skip_slow[@]}" || status=1
wait $scenarios || status=1
wait $unit || status=1
wait $sequences || status=1

report_times
grep --no-filename --only-matching 'SKIPPED .*' "$logs"/*.log
if [ "$status" != 0 ]; then
    sed --separate --quiet '/^failures:$/,/^test result:/p' "$logs"/*.log
    # The panics again, since the logs of a cluster's nodes follow them and CI keeps only the end of the output.
    grep --no-filename -A4 "^thread '.*panicked" "$logs"/*.log | cut -c-1000
    grep --no-filename -E '\.\.\. FAILED|^error' "$logs"/*.log
fi
exit "$status"
