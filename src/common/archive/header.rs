//! Parses the 512-byte tar header block. A malformed field is an error, never guessed at.

use orc_base::{Error, Result, Time};

use crate::entry::{Device, EntryKind};
use crate::pax::{owner_id, timestamp};

/// The size of a header. Entry data is padded to a multiple of it.
pub(crate) const BLOCK: usize = 512;

pub(crate) struct Header([u8; BLOCK]);

impl Header {
    pub(crate) fn new(block: [u8; BLOCK]) -> Self {
        Self(block)
    }

    /// Verifies the checksum and the format. If `lenient`, first normalizes the irregular forms that Go
    /// accepts.
    pub(crate) fn check(&mut self, lenient: bool) -> Result<()> {
        let stored = number(&self.0[148..156]);
        let (unsigned, signed) = self.checksums();
        let matches = |sum: i64| stored.is_some() && stored == u64::try_from(sum).ok();
        if !matches(unsigned) && !matches(signed) {
            return Err(Error::invalid(
                "invalid header checksum: the input is corrupt or not a tar archive",
            ));
        }
        if lenient {
            self.normalize();
        }
        // A V7 header must have an empty prefix field, because some readers would interpret it even there.
        let is_v7 = self.0[257..265] == [0; 8] && self.0[345..500] == [0; 155];
        let known = self.is_posix() || (self.is_gnu() && !self.has_go_prefix()) || is_v7;
        match known {
            true => Ok(()),
            false => Err(Error::unsupported("unknown tar header format")),
        }
    }

    fn normalize(&mut self) {
        if self.is_gnu() && self.has_go_prefix() {
            self.0[257..265].copy_from_slice(b"ustar\x0000");
        } else if !self.is_posix() && !self.is_gnu() {
            // Without a known magic only the V7 fields count.
            self.0[257..].fill(0);
        }
        // Numbers may be padded with leading NULs.
        for field in [
            100..108,
            108..116,
            116..124,
            124..136,
            136..148,
            329..337,
            337..345,
        ] {
            let padding = self.0[field]
                .iter_mut()
                .take_while(|byte| matches!(byte, 0 | b' '));
            padding.for_each(|byte| *byte = b' ');
        }
    }

    /// Go before 1.8 wrote a ustar name prefix into GNU headers, where atime and ctime belong.
    fn has_go_prefix(&self) -> bool {
        let prefix = until_nul(&self.0[345..500]);
        let is_text = |time: &[u8]| time[0] != 0 && parse_signed(time).is_none();
        !prefix.is_empty() && prefix.is_ascii() && self.0[345..369].chunks(12).any(is_text)
    }

    /// Whether entries of this type have no data, regardless of the size field.
    pub(crate) fn has_no_data(&self, name: &[u8]) -> bool {
        matches!(self.type_flag(), b'1'..=b'6') || (self.type_flag() == 0 && name.ends_with(b"/"))
    }

    /// The unsigned and the signed sum of all bytes, with the checksum field counted as spaces. Some writers
    /// summed signed bytes. Plain loops, because this runs for every header.
    fn checksums(&self) -> (i64, i64) {
        let (mut sum, mut negative) = (8 * i64::from(b' '), 0);
        for part in [&self.0[..148], &self.0[156..]] {
            for byte in part {
                sum += i64::from(*byte);
                negative += i64::from(*byte >> 7);
            }
        }
        (sum, sum - 256 * negative)
    }

    pub(crate) fn type_flag(&self) -> u8 {
        self.0[156]
    }

    fn is_posix(&self) -> bool {
        // Neither Go nor GNU tar checks the version that follows the magic.
        &self.0[257..263] == b"ustar\0"
    }

    /// The offset and length pairs of a GNU sparse file.
    pub(crate) fn sparse_table(&self) -> &[u8] {
        &self.0[386..482]
    }

    /// Whether another block of sparse pairs follows (GNU `isextended`).
    pub(crate) fn has_extended_sparse_table(&self) -> bool {
        self.0[482] != 0
    }

    pub(crate) fn is_gnu(&self) -> bool {
        &self.0[257..265] == b"ustar  \0"
    }

    pub(crate) fn name(&self) -> Vec<u8> {
        let name = until_nul(&self.0[..100]);
        // The star format stores atime and ctime after a shorter prefix.
        let end = if &self.0[508..] == b"tar\0" { 476 } else { 500 };
        let prefix = until_nul(&self.0[345..end]);
        match self.is_posix() && !prefix.is_empty() {
            true => [prefix, b"/", name].concat(),
            false => name.into(),
        }
    }

    pub(crate) fn link(&self) -> Vec<u8> {
        until_nul(&self.0[157..257]).into()
    }

    pub(crate) fn entry_kind(
        &self,
        type_flag: u8,
        name: &[u8],
        link: Vec<u8>,
        size: u64,
    ) -> Result<EntryKind> {
        let is_directory = type_flag == b'5' || type_flag == 0 && name.ends_with(b"/");
        Ok(match type_flag {
            _ if is_directory => EntryKind::Directory,
            b'0' | b'7' | 0 => EntryKind::File(size),
            b'1' => EntryKind::HardLink(link),
            b'2' => EntryKind::Symlink(link),
            b'3' => EntryKind::Char(self.device()?),
            b'4' => EntryKind::Block(self.device()?),
            b'6' => EntryKind::Fifo,
            other => {
                return Err(Error::unsupported(format!(
                    "unknown entry type `{}`",
                    other.escape_ascii()
                )));
            }
        })
    }

    pub(crate) fn mode(&self) -> Result<u32> {
        Ok((self.number(100..108, "mode")? & 0o7777) as u32)
    }

    pub(crate) fn owner(&self, field: std::ops::Range<usize>, field_name: &str) -> Result<u32> {
        let field = &self.0[field];
        let number = parse_signed(field).ok_or_else(|| bad_number(field_name, field))?;
        owner_id(number)
            .ok_or_else(|| Error::invalid(format!("{field_name} {number} is out of range")))
    }

    pub(crate) fn mtime(&self) -> Result<Time> {
        let field = &self.0[136..148];
        match parse_signed(field) {
            Some(secs) => Ok(timestamp(secs, 0)),
            None => Err(bad_number("mtime", field)),
        }
    }

    fn device(&self) -> Result<Device> {
        let major = self.number(329..337, "device number")?;
        let minor = self.number(337..345, "device number")?;
        // The kernel's field widths are 12 and 20 bits (include/linux/kdev_t.h).
        if major >= 1 << 12 || minor >= 1 << 20 {
            return Err(Error::invalid(format!(
                "device number {major}:{minor} is out of range"
            )));
        }
        Ok(Device {
            major: major as u32,
            minor: minor as u32,
        })
    }

    pub(crate) fn number(&self, field: std::ops::Range<usize>, field_name: &str) -> Result<u64> {
        let field = &self.0[field];
        number(field).ok_or_else(|| bad_number(field_name, field))
    }
}

pub(crate) fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn bad_number(field_name: &str, field: &[u8]) -> Error {
    Error::invalid(format!(
        "invalid {field_name} `{}`: not a number",
        field.escape_ascii()
    ))
}

/// Parses a non-negative number.
pub(crate) fn number(field: &[u8]) -> Option<u64> {
    parse_signed(field).and_then(|number| u64::try_from(number).ok())
}

/// Parses octal digits or, if the top bit is set, a GNU base-256 two's complement number.
fn parse_signed(field: &[u8]) -> Option<i64> {
    let first = *field.first()?;
    if first & 0x80 == 0 {
        return parse_octal(field);
    }
    let negative = first & 0x40 != 0;
    let start = if negative { -1_i64 } else { 0 };
    let head = if negative { first } else { first & 0x3f };
    let bytes = std::iter::once(head).chain(field[1..].iter().copied());
    bytes.enumerate().try_fold(start, |sum, (index, byte)| {
        let digit = match (index, negative) {
            // In a negative number the marker bit is part of the value.
            (0, true) => return (byte == 0xff).then_some(-1),
            _ => i64::from(byte),
        };
        sum.checked_mul(256)?.checked_add(digit)
    })
}

fn parse_octal(field: &[u8]) -> Option<i64> {
    let blank = |byte: &u8| matches!(byte, b' ' | 0);
    if field.iter().all(blank) {
        return Some(0);
    }
    // Readers disagree about digits after a leading NUL, so they are rejected.
    let start = field.iter().position(|byte| *byte != b' ')?;
    if field[start] == 0 {
        return None;
    }
    let digits = &field[start..];
    let end = digits.iter().position(blank).unwrap_or(digits.len());
    let (digits, rest) = digits.split_at(end);
    // Only blanks may follow a space, but anything may follow a NUL: some writers leave garbage there.
    if !rest.iter().take_while(|byte| **byte != 0).all(blank) {
        return None;
    }
    digits.iter().try_fold(0_i64, |sum, byte| match byte {
        b'0'..=b'7' => sum.checked_mul(8)?.checked_add(i64::from(byte - b'0')),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_octal_and_base_256_numbers() {
        for (field, value) in [
            (&b"0000644\0"[..], Some(0o644)),
            (b"   644 \0", Some(0o644)),
            (b"644\0dirt", Some(0o644)),
            (b"\0\0\0\0", Some(0)),
            (b"    ", Some(0)),
            (b"\x80\0\0\0\0\0\0\0\0\0\x01\0", Some(256)),
            (b"\xff\xff\xff\xff", Some(-1)),
            (b"\xff\xff\xff\x00", Some(-256)),
            (b"\x000000005\0", None),
            (b" \x005\0", None),
            (b"8\0", None),
            (b"-1\0", None),
            (b"1 1\0", None),
            (b"\x80\xff\xff\xff\xff\xff\xff\xff\xff", None),
            (b"\xc0\0\0\0", None),
        ] {
            assert_eq!(parse_signed(field), value, "{}", field.escape_ascii());
        }
        assert_eq!(number(b"\xff\xff\xff\xff"), None);
    }
}
