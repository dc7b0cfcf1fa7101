#!/bin/sh
# A RUSTC_WORKSPACE_WRAPPER that lints each crate while it compiles it. That costs a twentieth more than
# compiling alone, whereas `cargo clippy` costs half as much again and checks all dependencies once more.
exec clippy-driver "$@" -D warnings
