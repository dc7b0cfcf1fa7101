#!/bin/bash
# Stage: the end-to-end tests that depend most on the kernel, or those that VM_TESTS names.
# shellcheck source=tests/vm/lib.sh
. "$(dirname "$0")/lib.sh"
tests=${VM_TESTS:-$(echo e2e::{attributes,compose::,confine,daemon,images,kernel,mounts,network,storage})}

copy_tests orc
# The test executable has the paths of the project and of the debug binary compiled in.
project=$(pwd -P)
debug=$(realpath "${CARGO_TARGET_DIR:-target}")/debug
vm root "mkdir -p ${project@Q}/target/images ${debug@Q}"
vm copy "$ORC" "$debug/orc"
# The tests use flags that the Docker 20.10 client of Debian 12 lacks.
vm copy "$(command -v docker)" /usr/local/bin
vm copy images compose-examples tests "$project"
vm copy target/images/{busybox,python,redis}.tar "$project/target/images"
vm root "cd ${project@Q} && CYCLES=2 /root/tests --test-threads 2 $tests"
