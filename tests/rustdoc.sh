#!/bin/bash
# A RUSTDOC for `cargo test --doc` that checks the documentation of each library instead of testing it, and fails on warnings.
# That reuses the dependencies which the tests were built with, whereas `cargo doc` checks all of them once more.
arguments=()
while [ $# != 0 ]; do
    case $1 in
    --test) ;;
    --test-run-directory | --test-args) shift ;;
    *) arguments+=("$1") ;;
    esac
    shift
done
output=${CARGO_TARGET_DIR:-target}/doc
mkdir -p "$output"
# As in rustc.sh.
export MALLOC_CONF=thp:always,metadata_thp:always
# The warnings come before the pages, which nobody reads here.
exec rustdoc "${arguments[@]}" --document-private-items --emit=dep-info --out-dir "$output" -D warnings
