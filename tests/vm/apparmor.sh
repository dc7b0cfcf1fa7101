#!/bin/bash
# Stage: the default AppArmor profile and a custom one, also with Ubuntu's restriction of unconfined processes.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
busybox=example/busybox:1

vm copy "$ORC" /usr/local/bin/orc
import_busybox orc

step "AppArmor denies writes, by the default profile and by a custom one"
expect 'orc-default (enforce)' vm root "orc run --rm $busybox cat /proc/self/attr/current"
write='--cap-add SYS_ADMIN --security-opt systempaths=unconfined '$busybox' sh -c "echo h >/proc/sysrq-trigger"'
expect_failure 'Permission denied' vm root "orc run --rm $write"
vm root "orc run --rm --security-opt apparmor=unconfined $write"
vm root 'apparmor_parser --replace' <<'END'
profile no-tmp flags=(attach_disconnected) { file, network, capability, signal, deny /tmp/** w, }
END
vm root "orc run -d --name custom --stop-signal KILL --security-opt apparmor=no-tmp $busybox sleep 9999" >/dev/null
expect_failure 'Permission denied' vm root 'orc exec custom touch /tmp/file'
vm root 'orc exec custom touch /file && orc rm -f custom' >/dev/null
expect_failure 'AppArmor profile .missing' vm root "orc run --rm --security-opt apparmor=missing $busybox true"

step "a container signals and inspects its own processes where unconfined ones are restricted"
if ! vm root 'sysctl -q kernel.apparmor_restrict_unprivileged_unconfined=1'; then
    echo "SKIPPED: the kernel of $VM_SUITE does not have that restriction"
    exit
fi
label=$(vm root "orc run --rm $busybox cat /proc/self/attr/current")
[[ $label == *'//&unconfined'* ]] || echo "SKIPPED the stacked label: the kernel of $VM_SUITE does not stack profiles at execve"
expect /bin/busybox vm root "orc run --rm $busybox sh -c 'sleep 99 & readlink /proc/\$!/exe && kill \$!'"
vm root "orc run -d --name signalled $busybox sleep 9999" >/dev/null
vm root 'orc exec signalled kill -0 1'
doctor=$(vm root 'orc doctor 2>&1 || true')
grep -F "$label" <<<"$doctor" | grep -E '^ *ok +AppArmor'

if [[ $label == *'//&unconfined'* ]]; then
    step "doctor finds a profile that lacks the stacked label"
    grep -vF '//&' src/containers/engine/isolation/apparmor.profile | vm root 'apparmor_parser --replace'
    expect_failure 'Permission denied' vm root 'orc exec signalled kill -0 1'
    expect_failure 'AppArmor: .*cannot signal each other' vm root 'orc doctor'
    vm root 'orc daemon restart && orc exec signalled kill -0 1'
fi
