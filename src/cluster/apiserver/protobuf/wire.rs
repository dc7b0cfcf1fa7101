//! The protobuf wire format: numbered fields of four wire types
//! (<https://protobuf.dev/programming-guides/encoding/>).
//!
//! It is independent of any schema. Every length is checked against the remaining input, so a declared length
//! never causes an allocation.

use orc_base::{Error, Result};
use prost::encoding::{WireType, double, encode_key, encode_varint, int64};

/// Precedes the envelope of every object.
pub(super) const MAGIC: &[u8] = b"k8s\0";

/// A field's value, by wire type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WireValue<'b> {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    /// A length-delimited value: a string, bytes, a message or packed numbers.
    Bytes(&'b [u8]),
}

/// A reader over the fields of one message.
#[derive(Debug)]
pub(super) struct FieldReader<'b>(&'b [u8]);

impl<'b> FieldReader<'b> {
    pub(super) fn new(message: &'b [u8]) -> Self {
        Self(message)
    }

    /// The next field and its number, or `None` at the end. Fails with `Invalid` on malformed input.
    pub(super) fn next(&mut self) -> Result<Option<(u32, WireValue<'b>)>> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let number = u32::try_from(tag >> 3)
            .ok()
            .filter(|number| *number > 0)
            .ok_or_else(|| Error::invalid("protobuf: field number out of range"))?;
        let raw = match tag & 7 {
            0 => WireValue::Varint(self.varint()?),
            1 => WireValue::Fixed64(u64::from_le_bytes(self.array()?)),
            2 => {
                let length = self.varint()?;
                let length = usize::try_from(length).unwrap_or(usize::MAX);
                WireValue::Bytes(self.take(length)?)
            }
            5 => WireValue::Fixed32(u32::from_le_bytes(self.array()?)),
            other => {
                return Err(Error::invalid(format!(
                    "protobuf: field {number} has unsupported wire type {other}"
                )));
            }
        };
        Ok(Some((number, raw)))
    }

    /// Reads a varint without a tag, as in packed lists.
    pub(super) fn varint(&mut self) -> Result<u64> {
        let mut value = 0_u64;
        for (index, byte) in self.0.iter().take(10).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte & 0x80 == 0 {
                self.0 = &self.0[index + 1..];
                return Ok(value);
            }
        }
        Err(Error::invalid("protobuf: unterminated varint"))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn take(&mut self, length: usize) -> Result<&'b [u8]> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or_else(|| {
            let left = self.0.len();
            Error::invalid(format!(
                "protobuf: field length {length} exceeds the remaining {left} bytes"
            ))
        })?;
        self.0 = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let taken = self.take(N)?;
        Ok(taken.try_into().expect("take returns exactly N bytes"))
    }
}

/// The encoded fields of one message.
#[derive(Debug, Default)]
pub(crate) struct FieldWriter(pub(crate) Vec<u8>);

impl FieldWriter {
    pub(crate) fn integer(&mut self, number: u32, value: i64) -> &mut Self {
        int64::encode(number, &value, &mut self.0);
        self
    }

    pub(crate) fn double(&mut self, number: u32, value: f64) -> &mut Self {
        double::encode(number, &value, &mut self.0);
        self
    }

    pub(crate) fn bytes(&mut self, number: u32, value: impl AsRef<[u8]>) -> &mut Self {
        encode_key(number, WireType::LengthDelimited, &mut self.0);
        encode_varint(value.as_ref().len() as u64, &mut self.0);
        self.0.extend_from_slice(value.as_ref());
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_each_kind_of_field() {
        let bytes = [
            0x08, 0x96, 0x01, // 1: varint 150
            0x12, 2, b'h', b'i', // 2: bytes
            0x1d, 1, 0, 0, 0, // 3: fixed32
            0x21, 2, 0, 0, 0, 0, 0, 0, 0, // 4: fixed64
        ];
        let mut fields = FieldReader::new(&bytes);
        assert_eq!(fields.next().unwrap(), Some((1, WireValue::Varint(150))));
        assert_eq!(fields.next().unwrap(), Some((2, WireValue::Bytes(b"hi"))));
        assert_eq!(fields.next().unwrap(), Some((3, WireValue::Fixed32(1))));
        assert_eq!(fields.next().unwrap(), Some((4, WireValue::Fixed64(2))));
        assert_eq!(fields.next().unwrap(), None);
    }

    #[test]
    fn rejects_truncated_and_malformed_input() {
        for bytes in [
            &[0x08][..],                  // missing value
            &[0x08, 0x80],                // unterminated varint
            &[0x80; 11],                  // unterminated tag
            &[0x12, 0xff, 0xff, 0x03, 0], // length exceeds the input
            &[0x0b],                      // a group
            &[0x00, 0x00],                // field 0
            &[0x1d, 1, 2],                // truncated fixed32
        ] {
            assert!(FieldReader::new(bytes).next().is_err(), "{bytes:?}");
        }
    }
}
