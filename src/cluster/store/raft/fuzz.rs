//! The entry point of the fuzz target `raft`.

use bytes::Bytes;

use crate::map::{Limits, Map};
use crate::raft::message::{Envelope, Response, decode, encode};
use crate::raft::types::{Command, Proposal};
use crate::snapshot::Assembler;

/// Decodes the input as a request, a response, a proposal, and snapshot chunks separated by 0xff.
pub fn fuzz(bytes: &[u8]) {
    round_trip::<Envelope>(bytes);
    round_trip::<Response>(bytes);
    let command = Command(Bytes::copy_from_slice(bytes));
    command.tag();
    if let Ok(Proposal::Transaction(transaction)) = command.decode() {
        Map::new(Limits::default()).apply(&transaction);
    }
    let mut assembler = Assembler::new(Limits::default());
    let _ = bytes
        .split(|byte| *byte == 0xff)
        .try_for_each(|chunk| assembler.push(chunk).map(drop));
}

fn round_trip<T: serde::Serialize + serde::de::DeserializeOwned>(bytes: &[u8]) {
    let normalize = |bytes: &[u8]| encode(&decode::<T>(bytes).ok()?).ok();
    if let Some(normal) = normalize(bytes) {
        assert_eq!(normalize(&normal), Some(normal));
    }
}
