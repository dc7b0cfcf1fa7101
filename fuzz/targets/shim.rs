//! Lines as the packets between the daemon, a shim and a container's first process.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| orc_runtime::fuzz(bytes));
