//! Frames: the numbered, encrypted and checksummed records that make up the log and the snapshots.
//!
//! ```text
//! "orc1" | length u32 | number u64 | key u32 | CRC-32C of these 20 bytes | sealed | CRC-32C of it | 0xa5
//! ```
//!
//! Integers are little-endian. The header and the file name are the AEAD's associated data, so a frame cannot
//! be moved elsewhere. The checksums distinguish corruption from a wrong key. The final byte distinguishes a
//! torn write, where it is zero or absent, from later corruption.

use orc_base::{Error, Kind, Result};

use crate::keys::{Keyring, SEAL_OVERHEAD};

const MAGIC: &[u8; 4] = b"orc1";
pub(crate) const HEADER_LEN: usize = 24;
const TRAILER_LEN: usize = 5;
const END_MARKER: u8 = 0xa5;
pub(crate) const MAX_SEALED_LEN: usize = 64 << 20;
/// The unit that a disk writes atomically.
const SECTOR_SIZE: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    /// The length of the encrypted payload.
    pub(crate) length: usize,
    /// The frame's sequence number within the log or within one snapshot.
    pub(crate) number: u64,
    key_id: u32,
}

impl Header {
    /// Parses the first [`HEADER_LEN`] bytes. Returns `None` if they are not a valid header.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let header = bytes.get(..HEADER_LEN)?;
        let checksum = u32::from_le_bytes(header[20..].try_into().ok()?);
        if &header[..4] != MAGIC || crc32c::crc32c(&header[..20]) != checksum {
            return None;
        }
        let header = Self {
            length: u32::from_le_bytes(header[4..8].try_into().ok()?) as usize,
            number: u64::from_le_bytes(header[8..16].try_into().ok()?),
            key_id: u32::from_le_bytes(header[16..20].try_into().ok()?),
        };
        (SEAL_OVERHEAD..=MAX_SEALED_LEN)
            .contains(&header.length)
            .then_some(header)
    }

    fn to_bytes(self) -> [u8; HEADER_LEN] {
        let mut header = [0; HEADER_LEN];
        header[..4].copy_from_slice(MAGIC);
        header[4..8].copy_from_slice(&(self.length as u32).to_le_bytes());
        header[8..16].copy_from_slice(&self.number.to_le_bytes());
        header[16..20].copy_from_slice(&self.key_id.to_le_bytes());
        let checksum = crc32c::crc32c(&header[..20]);
        header[20..].copy_from_slice(&checksum.to_le_bytes());
        header
    }

    pub(crate) fn frame_len(self) -> usize {
        HEADER_LEN + self.length + TRAILER_LEN
    }
}

/// Encrypts `body` as frame `number` of `file`. Fails with `Exhausted` if it is too large.
pub(crate) fn seal(
    keys: &Keyring,
    key_id: u32,
    file: &str,
    number: u64,
    body: &[u8],
) -> Result<Vec<u8>> {
    let length = body.len() + SEAL_OVERHEAD;
    if length > MAX_SEALED_LEN {
        return Err(Error::exhausted(format!(
            "write of {} bytes exceeds the limit of {}",
            body.len(),
            MAX_SEALED_LEN - SEAL_OVERHEAD
        )));
    }
    let header = Header {
        length,
        number,
        key_id,
    };
    let sealed = keys.seal(key_id, &associated_data(&header, file), body)?;
    let mut frame = Vec::with_capacity(header.frame_len());
    frame.extend_from_slice(&header.to_bytes());
    frame.extend_from_slice(&sealed);
    frame.extend_from_slice(&crc32c::crc32c(&sealed).to_le_bytes());
    frame.push(END_MARKER);
    Ok(frame)
}

/// Whether the frame is complete and its payload checksum matches.
pub(crate) fn is_intact(header: Header, frame: &[u8]) -> bool {
    let Some(rest) = frame.get(HEADER_LEN..header.frame_len()) else {
        return false;
    };
    let (sealed, tail) = rest.split_at(header.length);
    tail[4] == END_MARKER && crc32c::crc32c(sealed).to_le_bytes() == tail[..4]
}

/// Decrypts an intact frame of `file`. Fails with `Invalid` if it was written for another file or store.
pub(crate) fn open(keys: &Keyring, file: &str, header: Header, frame: &[u8]) -> Result<Vec<u8>> {
    let sealed = frame[HEADER_LEN..HEADER_LEN + header.length].to_vec();
    let opened = keys.open_sealed(header.key_id, &associated_data(&header, file), sealed);
    opened.map_err(|error| match error.kind() {
        Kind::NotFound => error,
        _ => Error::invalid(
            "checksum is valid but decryption failed: the frame belongs to another file or store",
        ),
    })
}

fn associated_data(header: &Header, file: &str) -> Vec<u8> {
    let mut data = header.to_bytes()[..20].to_vec();
    data.extend_from_slice(file.as_bytes());
    data
}

/// Whether the invalid frame at the start of `bytes` may be a torn write: part of it is missing and no frame
/// follows it. `bytes` runs from `offset` to the end of the file.
///
/// Ciphertext is indistinguishable from random data, so a frame that was fully written and corrupted later
/// has neither a zeroed sector nor a zero final byte.
pub(crate) fn is_torn(bytes: &[u8], offset: u64) -> bool {
    if bytes.windows(HEADER_LEN).skip(1).any(is_header) {
        return false;
    }
    let ends_early = match Header::parse(bytes) {
        Some(header) => bytes
            .get(header.frame_len() - 1)
            .is_none_or(|last| *last == 0),
        None => bytes.iter().skip(HEADER_LEN - 1).all(|byte| *byte == 0),
    };
    let end = match Header::parse(bytes) {
        Some(header) => header.frame_len(),
        None => HEADER_LEN + bytes_to_sector_end(offset + HEADER_LEN as u64),
    };
    ends_early || has_zeroed_sector(&bytes[..end.min(bytes.len())], offset)
}

/// Returns 0 if `offset` is on a sector boundary.
fn bytes_to_sector_end(offset: u64) -> usize {
    (SECTOR_SIZE - (offset % SECTOR_SIZE as u64) as usize) % SECTOR_SIZE
}

fn has_zeroed_sector(bytes: &[u8], offset: u64) -> bool {
    let (first, rest) = bytes.split_at(bytes_to_sector_end(offset).min(bytes.len()));
    std::iter::once(first)
        .chain(rest.chunks(SECTOR_SIZE))
        .any(|part| !part.is_empty() && part.iter().all(|byte| *byte == 0))
}

fn is_header(window: &[u8]) -> bool {
    window.starts_with(MAGIC) && Header::parse(window).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(keys: &Keyring) -> Vec<u8> {
        seal(keys, 1, "log-1", 7, &[9; 700]).unwrap()
    }

    #[test]
    fn frame_is_bound_to_its_file_and_key() {
        let keys = Keyring::ephemeral();
        let frame = frame(&keys);
        let header = Header::parse(&frame).unwrap();
        assert_eq!((header.number, header.frame_len()), (7, frame.len()));
        assert!(is_intact(header, &frame));
        assert_eq!(open(&keys, "log-1", header, &frame).unwrap(), [9; 700]);
        assert!(open(&keys, "log-2", header, &frame).is_err());
        assert!(open(&Keyring::ephemeral(), "log-1", header, &frame).is_err());
        assert!(seal(&keys, 1, "x", 1, &vec![0; MAX_SEALED_LEN]).is_err());
    }

    #[test]
    fn distinguishes_corruption_from_torn_writes() {
        let keys = Keyring::ephemeral();
        for offset in [0_u64, 500, 511, 512, 1000] {
            let frame = frame(&keys);
            let padded = |bytes: &[u8]| {
                let mut bytes = bytes.to_vec();
                bytes.resize(2048, 0);
                bytes
            };
            for bit in 0..frame.len() * 8 {
                let mut bad = frame.clone();
                bad[bit / 8] ^= 1 << (bit % 8);
                let is_valid = Header::parse(&bad).is_some_and(|header| is_intact(header, &bad));
                assert!(
                    !is_valid && !is_torn(&padded(&bad), offset),
                    "flipped bit {bit} at offset {offset} was not reported as corruption"
                );
            }
            for length in 0..frame.len() {
                assert!(
                    is_torn(&padded(&frame[..length]), offset),
                    "frame cut to {length} bytes at offset {offset} should count as torn"
                );
                assert!(
                    is_torn(&frame[..length], offset),
                    "unpadded frame cut to {length} bytes at offset {offset} should count as torn"
                );
            }
            let sectors = (offset as usize + frame.len()).div_ceil(SECTOR_SIZE);
            for sector in offset as usize / SECTOR_SIZE..sectors {
                let mut missing = frame.clone();
                for (at, byte) in missing.iter_mut().enumerate() {
                    if (at + offset as usize) / SECTOR_SIZE == sector {
                        *byte = 0;
                    }
                }
                assert!(
                    is_torn(&padded(&missing), offset),
                    "frame without sector {sector} at offset {offset} should count as torn"
                );
                let mut followed = missing;
                followed.extend_from_slice(&frame);
                assert!(
                    !is_torn(&followed, offset),
                    "frame without sector {sector} is not torn if another frame follows"
                );
            }
        }
    }
}
