#!/bin/bash
# Runs all tests, once `make test` has built them. The end-to-end tests often wait, so all the others
# run beside them.
# The output ends with the skipped tests and with the details of every failure.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

# Always the whole workspace: a selection of packages has other features, and would be compiled again.
cargo_test=("${CARGO:-cargo}" test --workspace --all-features --locked --no-fail-fast)
target=${CARGO_TARGET_DIR:-target}
logs=$target/test-logs
# A rolling update gives every node one second to stop using a pod, which an overloaded host does not grant.
alone=e2e::cluster::promises::updates::lose_no_request

# lane NAME THREADS COMMAND...
lane() {
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-$2} "${@:3}" 2>&1 | tee "$logs/$1.log"
}

rm -rf "$logs" && mkdir -p "$logs" || exit
status=0
{
    # The crates' integration tests (every test target but `orc`) compare the mount table before and after.
    # They come first, so that their mount namespace has no copy of another test's mounts.
    lane integration "$(nproc)" unshare --mount "${cargo_test[@]}" --test '[!o]*' || status=1
    lane install 1 tests/install.sh || status=1
    lane compat $((($(nproc) + 1) / 2)) "$target/debug/compat" orc tests/compat/scenarios/*.txt && exit "$status"
} &
scenarios=$!
{
    lane unit "$(nproc)" "${cargo_test[@]}" --lib --bins || status=1
    lane doc 1 make --no-print-directory doc-check && exit "$status"
} &
unit=$!
lane e2e $(($(nproc) + 2)) "${cargo_test[@]}" --test orc -- --skip="$alone" || status=1
wait $scenarios || status=1
wait $unit || status=1
lane alone 1 "${cargo_test[@]}" --test orc -- "$alone" || status=1

grep --no-filename --only-matching 'SKIPPED .*' "$logs"/*.log
if [ "$status" != 0 ]; then
    sed --separate --quiet '/^failures:$/,/^test result:/p' "$logs"/*.log
    # The panics again, since the logs of a cluster's nodes follow them and CI keeps only the end of the output.
    grep --no-filename -A4 "^thread '.*panicked" "$logs"/*.log | cut -c-1000
    grep --no-filename -E '\.\.\. FAILED|^error' "$logs"/*.log
fi
exit "$status"
