//! Fuzzes the decoder for request bodies in Kubernetes' protobuf encoding.

#![no_main]

#[path = "../../src/cluster/apiserver/protobuf/mod.rs"]
#[expect(dead_code, reason = "only the decoder is fuzzed")]
mod protobuf;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(object) = protobuf::decode::object(bytes) {
        assert!(object["kind"].is_string());
    }
});
