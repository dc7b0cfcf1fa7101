//! The entry point of the fuzz target `shim`.

use orc_base::Error;

use crate::process::handshake::{Handshake, ParentMessage};
use crate::shim::wire::{Packet, Report, ShimRequest, WireError};

/// Parses each line as every kind of packet, and feeds the lines to the start handshake as the child's
/// messages.
pub fn fuzz(bytes: &[u8]) {
    let mut handshake = Handshake::new(false);
    for line in bytes.split(|byte| *byte == b'\n') {
        let packet = Packet {
            bytes: line.to_vec(),
            fds: Vec::new(),
        };
        let _ = (
            packet.parse::<ShimRequest>(),
            packet.parse::<ParentMessage>(),
        );
        let _ = handshake.step(packet.parse().ok(), Vec::new());
        match packet.parse() {
            Ok(Report::Running { stdio, .. }) => assert!(stdio.split(packet.fds).is_err()),
            Ok(Report::Failed(wire_error)) => {
                let error = Error::from(wire_error);
                assert_eq!(Error::from(WireError::from(&error)).kind(), error.kind());
            }
            Ok(Report::Accepted | Report::Exited(_)) | Err(_) => {}
        }
    }
}
