#!/bin/bash
# Runs stages of `make vm`, each in a fresh guest, and reports all that failed.
#
#   tests/vm/run.sh STAGE...      (STAGE.sh is a script in this directory)
#
# With VM_KEEP=1 the run ends at the first failure and leaves the guest running, for use with vm.sh.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"

[ $# -gt 0 ] || fail "usage: $0 STAGE..."
for stage; do
    [ -x "tests/vm/$stage.sh" ] || fail "unknown stage '$stage': there is no tests/vm/$stage.sh"
done

failed=()
trap 'vm stop' EXIT
for stage; do
    step "stage $stage on $guest"
    vm stop
    vm start
    if "tests/vm/$stage.sh" </dev/null; then continue; fi
    failed+=("$stage")
    cp "$VM/console.log" "$VM/$stage.log"
    VM_SECONDS=120 vm root journalctl </dev/null >>"$VM/$stage.log" || true
    echo "the guest's console and journal are in $VM/$stage.log" >&2
    if [ -n "${VM_KEEP:-}" ]; then
        trap - EXIT
        break
    fi
done
[ ${#failed[@]} = 0 ] || fail "stages: ${failed[*]}"
step "passed: $*"
