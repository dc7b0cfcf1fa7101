#!/bin/bash
# Stage: the runtime's container tests on the guest's kernel with cgroup v2.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"

copy_tests containers
vm root /root/tests
