//! A checksum trailer for text files, to detect corruption on disk.
//!
//! The last line is `#crc32 ` and eight hex digits: the CRC-32 (ISO-HDLC, as in zlib) of everything before
//! it. It does not protect against tampering. A file without that line was written by an older orc or by
//! hand, and is accepted as it is. A damaged trailer is still detected, because its remains are not valid
//! JSON.

use crate::error::{Error, Result};

const PREFIX: &[u8] = b"\n#crc32 ";
const DIGITS: usize = 8;
/// The number of bytes that [`append`] adds.
pub(crate) const TRAILER_BYTES: usize = PREFIX.len() + DIGITS + 1;

/// Appends the checksum line.
pub(crate) fn append(mut text: Vec<u8>) -> Vec<u8> {
    let sum = crc32fast::hash(&text);
    text.extend_from_slice(PREFIX);
    text.extend_from_slice(format!("{sum:08x}\n").as_bytes());
    text
}

/// Returns the text without the checksum line. Fails with `Invalid` on a mismatch.
pub(crate) fn verify(bytes: &[u8]) -> Result<&[u8]> {
    let Some(start) = bytes.len().checked_sub(TRAILER_BYTES) else {
        return Ok(bytes);
    };
    let (text, line) = bytes.split_at(start);
    let Some(digits) = line.strip_prefix(PREFIX) else {
        return Ok(bytes);
    };
    match digits == format!("{:08x}\n", crc32fast::hash(text)).as_bytes() {
        true => Ok(text),
        false => Err(Error::invalid("file is corrupt: checksum mismatch")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_every_bit_flip() {
        let text = br#"{"version":1,"images":{"a":"b"}}"#;
        let with_checksum = append(text.to_vec());
        assert_eq!(verify(&with_checksum).unwrap(), text);
        let parse = |bytes: &[u8]| {
            let json = verify(bytes).ok()?;
            serde_json::from_slice::<serde_json::Value>(json).ok()
        };
        assert!(parse(&with_checksum).is_some() && parse(text).is_some());
        for bit in 0..with_checksum.len() * 8 {
            let mut bad = with_checksum.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            // The last byte is whitespace, so changing it may leave the parsed value intact.
            let same = parse(&bad).is_none_or(|value| Some(value) == parse(text));
            assert!(same, "undetected flip of bit {bit}");
        }
        for length in 1..with_checksum.len() {
            let same =
                parse(&with_checksum[..length]).is_none_or(|value| Some(value) == parse(text));
            assert!(same, "undetected truncation to {length} bytes");
        }
        assert_eq!(verify(b"").unwrap(), b"");
    }

    #[test]
    fn matches_the_standard_crc32_check_value() {
        assert_eq!(crc32fast::hash(b"123456789"), 0xcbf4_3926);
    }
}
