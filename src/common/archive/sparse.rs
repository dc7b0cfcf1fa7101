//! Sparse file maps, which give the position in the file of each run of archived data.
//!
//! Supports the old GNU format (in and after the header) and the three PAX formats (0.0 and 0.1 in records,
//! 1.0 before the data). Extents must be in order, not overlap, lie within the file and add up to the size of
//! the data; otherwise the archive is rejected.

use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::limits::MAX_SPARSE_EXTENTS;
use crate::pax::decimal;

/// A run of bytes that is not a hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub offset: u64,
    pub length: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SparseMap {
    /// The file size, including holes.
    pub size: u64,
    /// Sorted by offset.
    pub extents: Vec<Extent>,
}

impl SparseMap {
    /// Validates the extents against `data_size`, the amount of data in the archive.
    pub(crate) fn new(size: u64, extents: Vec<Extent>, data_size: u64) -> Result<Self> {
        check_count(extents.len())?;
        let mut end = 0;
        let mut data = 0_u64;
        for extent in &extents {
            let next = extent.offset.checked_add(extent.length);
            let next = next.filter(|next| extent.offset >= end && *next <= size);
            end = next.ok_or_else(|| invalid_map("extents overlap or lie outside the file"))?;
            data += extent.length;
        }
        match data == data_size {
            true => Ok(Self { size, extents }),
            false => Err(invalid_map(
                "total extent length does not match the data size",
            )),
        }
    }
}

/// Converts alternating offsets and lengths, as listed in PAX records.
pub(crate) fn extents_from_pairs(numbers: &[u64]) -> Result<Vec<Extent>> {
    if !numbers.len().is_multiple_of(2) {
        return Err(invalid_map("offset without a length"));
    }
    check_count(numbers.len() / 2)?;
    let extent = |&[offset, length]: &[u64; 2]| Extent { offset, length };
    Ok(numbers.as_chunks().0.iter().map(extent).collect())
}

pub(crate) fn check_count(extents: usize) -> Result<()> {
    match extents <= MAX_SPARSE_EXTENTS {
        true => Ok(()),
        false => Err(Error::exhausted(format!(
            "sparse file has more than {MAX_SPARSE_EXTENTS} extents"
        ))),
    }
}

/// An incremental parser for format 1.0, which has one decimal number per line.
#[derive(Debug, Default)]
pub(crate) struct MapParser {
    digits: Vec<u8>,
    expected: Option<usize>,
    numbers: Vec<u64>,
}

impl MapParser {
    /// Consumes one 512-byte block, and returns the extents once the map is complete.
    pub(crate) fn feed(&mut self, block: &[u8]) -> Result<Option<Vec<Extent>>> {
        for byte in block {
            if *byte != b'\n' {
                self.digits.push(*byte);
                if self.digits.len() > 20 {
                    return Err(invalid_map("malformed number"));
                }
                continue;
            }
            let number = decimal(&self.digits).ok_or_else(|| invalid_map("malformed number"))?;
            self.digits.clear();
            match self.expected {
                None => {
                    let count = usize::try_from(number).unwrap_or(usize::MAX);
                    check_count(count)?;
                    self.expected = Some(count * 2);
                }
                Some(_) => self.numbers.push(number),
            }
            if self.expected == Some(self.numbers.len()) {
                return extents_from_pairs(&self.numbers).map(Some);
            }
        }
        Ok(None)
    }
}

pub(crate) fn invalid_map(reason: &str) -> Error {
    Error::invalid(format!("invalid sparse file map: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(size: u64, numbers: &[u64], data: u64) -> Result<SparseMap> {
        SparseMap::new(size, extents_from_pairs(numbers)?, data)
    }

    #[test]
    fn extents_must_be_ordered_and_match_the_data_size() {
        assert!(map(100, &[0, 10, 50, 5, 100, 0], 15).is_ok());
        assert!(map(1 << 40, &[1 << 40, 0], 0).is_ok());
        for (size, numbers, data) in [
            (100, &[0_u64, 10, 5, 10][..], 20),
            (100, &[50, 5, 0, 5], 10),
            (100, &[95, 10], 10),
            (100, &[0, 10], 11),
            (100, &[u64::MAX, 2], 2),
            (100, &[0, 10, 20], 10),
        ] {
            assert!(map(size, numbers, data).is_err(), "{numbers:?}");
        }
        assert!(extents_from_pairs(&vec![0; MAX_SPARSE_EXTENTS * 2 + 2]).is_err());
    }

    #[test]
    fn numbers_may_span_blocks() {
        let mut parser = MapParser::default();
        assert_eq!(parser.feed(b"2\n0\n1").unwrap(), None);
        let extents = parser.feed(b"0\n512\n7\n\0\0\0").unwrap().unwrap();
        let numbers: Vec<_> = extents
            .iter()
            .map(|extent| (extent.offset, extent.length))
            .collect();
        assert_eq!(numbers, [(0, 10), (512, 7)]);
        for bad in [&b"x\n"[..], b"\n", b"-1\n", b"99999999999\n", &[b'1'; 30]] {
            assert!(MapParser::default().feed(bad).is_err());
        }
        assert_eq!(MapParser::default().feed(b"0\n\0").unwrap(), Some(vec![]));
    }
}
