//! The entry point of the fuzz target `shim`.

use orc_base::Error;

use crate::handshake::{Due, ParentMessage};
use crate::wire::{Ask, Packet, Report, Trouble};

/// Reads each line as a packet of every kind, and all of them as a child's side of the start handshake.
pub fn fuzz(bytes: &[u8]) {
    let mut due = Due::new(false);
    for line in bytes.split(|byte| *byte == b'\n') {
        let packet = Packet {
            bytes: line.to_vec(),
            fds: Vec::new(),
        };
        let _ = (packet.parse::<Ask>(), packet.parse::<ParentMessage>());
        let _ = due.step(packet.parse().ok(), Vec::new());
        match packet.parse() {
            Ok(Report::Running { stdio, .. }) => assert!(stdio.split(packet.fds).is_err()),
            Ok(Report::Failed(trouble)) => {
                let error = Error::from(trouble);
                assert_eq!(Error::from(Trouble::from(&error)).kind(), error.kind());
            }
            Ok(Report::Exited(_)) | Err(_) => {}
        }
    }
}
