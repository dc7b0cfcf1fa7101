//! Fuzzes the SPDY decoder. The frames must not depend on how the input is chunked.

#![no_main]

#[path = "../../src/cluster/apiserver/server/streams/spdy.rs"]
#[expect(dead_code, reason = "only the decoder is fuzzed")]
mod spdy;

use libfuzzer_sys::fuzz_target;

/// The frames, and whether an error ended them.
fn decode(bytes: &[u8], chunk: usize) -> (Vec<spdy::Frame>, bool) {
    let (mut decoder, mut frames) = (spdy::Decoder::new(), Vec::new());
    for bytes in bytes.chunks(chunk) {
        decoder.push(bytes);
        while let Some(frame) = decoder.next().transpose() {
            let Ok(frame) = frame else {
                return (frames, true);
            };
            frames.push(frame);
        }
    }
    (frames, false)
}

fuzz_target!(|bytes: &[u8]| assert_eq!(decode(bytes, usize::MAX), decode(bytes, 7)));
