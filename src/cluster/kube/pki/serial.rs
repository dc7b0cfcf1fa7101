//! Serial numbers that link a node's successive certificates.
//!
//! A serial has 8 bytes of lineage, 4 of generation and 8 random bytes. A join starts a lineage, and each
//! renewal increments the generation. This lets a manager with outdated records distinguish a node's newer
//! certificate from a superseded one, and from that of another host with the same name, without relying on a
//! clock.
//!
//! Releases up to 0.2.0 used 16 random bytes. The first 8 become the lineage at the next renewal.

use orc_base::id::random_bytes;

/// The structured part of a serial number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Serial {
    /// Constant from a node's join until its removal.
    pub lineage: u64,
    /// Starts at 1. It is 0 for a certificate of an earlier release.
    pub generation: u32,
}

impl Serial {
    /// Starts a lineage.
    pub(super) fn first() -> Self {
        Self {
            // A positive number without a leading zero keeps its length in DER.
            lineage: (u64::from_be_bytes(random_bytes()) >> 2) | (1 << 62),
            generation: 1,
        }
    }

    /// Parses a serial in hex. `None` if it is not in one of orc's formats.
    pub fn parse(hex: &str) -> Option<Self> {
        let generation = match hex.len() {
            32 => 0,
            40 => u32::from_str_radix(hex.get(16..24)?, 16).ok()?,
            _ => return None,
        };
        let lineage = u64::from_str_radix(hex.get(..16)?, 16).ok()?;
        Some(Self {
            lineage,
            generation,
        })
    }

    pub(super) fn next(self) -> Self {
        Self {
            generation: self.generation.saturating_add(1),
            ..self
        }
    }

    /// A new serial number with this lineage and generation.
    pub(super) fn generate(self) -> Vec<u8> {
        [
            &self.lineage.to_be_bytes()[..],
            &self.generation.to_be_bytes()[..],
            &random_bytes::<8>()[..],
        ]
        .concat()
    }
}

#[test]
fn legacy_serial_starts_a_lineage() {
    let old = Serial::parse("4a0102030405060708090a0b0c0d0e0f").unwrap();
    let next = orc_base::id::hex(&old.next().generate());
    assert!(next.starts_with("4a0102030405060700000001"), "{next}");
    assert_eq!(Serial::parse(&next), Some(old.next()));
    assert_eq!(Serial::parse("01"), None);
}
