#!/bin/bash
# Cargo's runner for `make unit`: runs a test binary, and skips the tests of unit-needs.txt that this host cannot run.
set -euo pipefail
here=$(dirname "$0")

skips=()
while read -r package needs prefixes; do
    [ "$package" = "$CARGO_PKG_NAME" ] || continue
    IFS=, read -ra requirements <<<"$needs"
    if reason=$("$here/require.sh" "${requirements[@]}" 2>&1); then continue; fi
    # --skip alone would also match in the middle of a name.
    mapfile -t names < <("$1" --list | sed -nE "/^(${prefixes// /|})/s/: test$//p")
    skips+=("${names[@]/#/--skip=}")
    echo "SKIPPED $package $prefixes (${#names[@]}): ${reason%%$'\n'*}" | tee -a "$SKIP_LOG"
done <"$here/unit-needs.txt"
exec "$@" --exact "${skips[@]}"
