//! Fuzzes raft message decoding, directly and through the frame reader.

#![no_main]

#[path = "../../src/cluster/apiserver/frame.rs"]
#[expect(dead_code, reason = "only the reader is fuzzed")]
mod frame;

use futures_util::FutureExt as _;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    orc_store::fuzz(bytes);
    let mut stream = bytes;
    while let Some(Ok(frame)) = frame::read(&mut stream).now_or_never() {
        orc_store::fuzz(&frame.bytes);
    }
});
