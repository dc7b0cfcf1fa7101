//! Writes tar archives (POSIX ustar and pax(1)).
//!
//! An entry that fits gets only a ustar header. Anything else (a long name, a large number, a time before
//! 1970, extended attributes, holes) goes into one preceding PAX header, with its records in a fixed order.
//! The output is deterministic: nothing here reads files or clocks. `TarWriter::finish` always writes the
//! end-of-archive marker.

use std::io::Write;

use tar::EntryType;

use orc_base::{Context, Result};

use crate::entry::EntryKind;
use crate::header::BLOCK;
use crate::sparse::{Extent, SparseMap};

/// The largest numbers that fit in seven and in eleven octal digits.
const MAX_OCTAL_7: u64 = 0o7_777_777;
const MAX_OCTAL_11: u64 = 0o77_777_777_777;
/// The sizes of the ustar `name` and `prefix` fields.
const NAME_BYTES: usize = 100;
const PREFIX_BYTES: usize = 155;

/// The metadata of one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Header {
    /// Written verbatim: no leading slash, and a trailing slash for a directory.
    pub(crate) name: Vec<u8>,
    pub(crate) kind: EntryKind,
    /// Permission bits, including setuid, setgid and sticky.
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Seconds since 1970.
    pub(crate) mtime: i64,
    /// Nanoseconds after `mtime`. Only backups have them.
    pub(crate) nanos: u32,
    pub(crate) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Header {
    /// A header for an entry that has no file on disk.
    pub(crate) fn synthetic(name: Vec<u8>, kind: EntryKind, mode: u32) -> Self {
        Self {
            name,
            kind,
            mode,
            uid: 0,
            gid: 0,
            mtime: 0,
            nanos: 0,
            xattrs: Vec::new(),
        }
    }
}

pub(crate) struct TarWriter<'o> {
    out: &'o mut dyn Write,
    bytes: u64,
    /// Data bytes of the current entry that are still to be written.
    remaining: u64,
    padding: usize,
}

impl<'o> TarWriter<'o> {
    pub(crate) fn new(out: &'o mut dyn Write) -> Self {
        Self {
            out,
            bytes: 0,
            remaining: 0,
            padding: 0,
        }
    }

    /// Starts an entry. All of its data must be written before the next one.
    pub(crate) fn write_header(&mut self, header: &Header) -> Result<()> {
        assert_eq!(self.remaining, 0, "the previous entry is incomplete");
        let table = sparse_table(&header.kind);
        let size = match &header.kind {
            EntryKind::File(size) => *size,
            EntryKind::Sparse(map) => table.len() as u64 + data_bytes(map),
            _ => 0,
        };
        let records = pax_records(header, size);
        if !records.is_empty() {
            let size = records.len() as u64;
            let extension = new_header(EntryType::XHeader, b"PaxHeaders.0/entry", size);
            self.write_raw(&with_checksum(extension))?;
            self.write_raw(&records)?;
            self.pad(records.len() as u64)?;
        }
        self.write_raw(&with_checksum(ustar(header, size).context(error_context)?))?;
        self.write_raw(&table)?;
        self.remaining = size - table.len() as u64;
        self.padding = padding(size);
        match self.remaining {
            0 => self.end_of_data(),
            _ => Ok(()),
        }
    }

    /// Appends data to the current entry.
    pub(crate) fn data(&mut self, bytes: &[u8]) -> Result<()> {
        assert!(
            bytes.len() as u64 <= self.remaining,
            "data exceeds the size in the header"
        );
        self.write_raw(bytes)?;
        self.remaining -= bytes.len() as u64;
        match self.remaining {
            0 => self.end_of_data(),
            _ => Ok(()),
        }
    }

    /// Writes the end-of-archive marker and returns the size of the archive.
    pub(crate) fn finish(mut self) -> Result<u64> {
        self.write_raw(&[0; 2 * BLOCK])?;
        self.out.flush().context(error_context)?;
        Ok(self.bytes)
    }

    fn end_of_data(&mut self) -> Result<()> {
        let padding = std::mem::take(&mut self.padding);
        self.write_raw(&[0; BLOCK][..padding])
    }

    fn pad(&mut self, size: u64) -> Result<()> {
        self.write_raw(&[0; BLOCK][..padding(size)])
    }

    fn write_raw(&mut self, bytes: &[u8]) -> Result<()> {
        self.out.write_all(bytes).context(error_context)?;
        self.bytes += bytes.len() as u64;
        Ok(())
    }
}

fn error_context() -> &'static str {
    "write the archive"
}

fn padding(size: u64) -> usize {
    // The cast is safe: the result is less than a block.
    (size.next_multiple_of(BLOCK as u64) - size) as usize
}

fn data_bytes(map: &SparseMap) -> u64 {
    map.extents.iter().map(|piece| piece.length).sum()
}

/// Encodes a sparse map in format 1.0: one number per line, padded to a block (GNU tar manual, "Storing
/// Sparse Files").
fn sparse_table(kind: &EntryKind) -> Vec<u8> {
    let EntryKind::Sparse(map) = kind else {
        return Vec::new();
    };
    // GNU tar derives the file size from the last extent, so a trailing hole needs an empty extent.
    let end = map
        .extents
        .last()
        .map_or(0, |last| last.offset + last.length);
    let last = (end < map.size).then_some(Extent {
        offset: map.size,
        length: 0,
    });
    let mut text = format!("{}\n", map.extents.len() + usize::from(last.is_some()));
    for Extent { offset, length } in map.extents.iter().chain(&last) {
        text.push_str(&format!("{offset}\n{length}\n"));
    }
    let mut table = text.into_bytes();
    table.resize(table.len().next_multiple_of(BLOCK), 0);
    table
}

/// PAX records for everything that does not fit in the ustar header.
fn pax_records(header: &Header, size: u64) -> Vec<u8> {
    let mut records = Vec::new();
    let mut add = |key: &[u8], value: &[u8]| append_record(&mut records, key, value);
    if let EntryKind::Sparse(map) = &header.kind {
        add(b"GNU.sparse.major", b"1");
        add(b"GNU.sparse.minor", b"0");
        add(b"GNU.sparse.name", &header.name);
        add(b"GNU.sparse.realsize", map.size.to_string().as_bytes());
    } else if split_name(&header.name).is_none() {
        add(b"path", &header.name);
    }
    if let EntryKind::Symlink(target) | EntryKind::HardLink(target) = &header.kind
        && target.len() > NAME_BYTES
    {
        add(b"linkpath", target);
    }
    if size > MAX_OCTAL_11 {
        add(b"size", size.to_string().as_bytes());
    }
    for (key, id) in [(b"uid", header.uid), (b"gid", header.gid)] {
        if u64::from(id) > MAX_OCTAL_7 {
            add(key, id.to_string().as_bytes());
        }
    }
    if header.nanos > 0 {
        let time = match header.mtime {
            0.. => format!("{}.{:09}", header.mtime, header.nanos),
            _ => format!("-{}.{:09}", -header.mtime - 1, 1_000_000_000 - header.nanos),
        };
        add(b"mtime", time.as_bytes());
    } else if !(0..=MAX_OCTAL_11 as i64).contains(&header.mtime) {
        add(b"mtime", header.mtime.to_string().as_bytes());
    }
    for (name, value) in &header.xattrs {
        add(&[b"SCHILY.xattr.", &name[..]].concat(), value);
    }
    records
}

/// One record: its own length in decimal, the key and the value.
///
/// `tar::Builder::append_pax_extensions` only takes UTF-8 keys, which xattr names need not be.
fn append_record(records: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    let rest = key.len() + value.len() + " =\n".len();
    let mut length = rest;
    while length != rest + length.to_string().len() {
        length = rest + length.to_string().len();
    }
    records.extend_from_slice(format!("{length} ").as_bytes());
    records.extend_from_slice(key);
    records.push(b'=');
    records.extend_from_slice(value);
    records.push(b'\n');
}

/// Splits a name at a slash into the ustar prefix and name, if both parts fit.
fn split_name(name: &[u8]) -> Option<(&[u8], &[u8])> {
    if name.len() <= NAME_BYTES {
        return Some((b"", name));
    }
    let cut = |at: usize| (&name[..at], &name[at + 1..]);
    let fits =
        |at: &usize| name[*at] == b'/' && *at <= PREFIX_BYTES && name.len() - at - 1 <= NAME_BYTES;
    // Never split at a directory's trailing slash, which would leave an empty name.
    (1..name.len() - 1).rev().find(fits).map(cut)
}

/// The ustar header of an entry. Names that do not fit are truncated and numbers that do not fit are zero;
/// the preceding PAX records hold the real values.
fn ustar(header: &Header, size: u64) -> std::io::Result<tar::Header> {
    let entry_type = match header.kind {
        EntryKind::File(_) | EntryKind::Sparse(_) => EntryType::Regular,
        EntryKind::HardLink(_) => EntryType::Link,
        EntryKind::Symlink(_) => EntryType::Symlink,
        EntryKind::Char(_) => EntryType::Char,
        EntryKind::Block(_) => EntryType::Block,
        EntryKind::Directory => EntryType::Directory,
        EntryKind::Fifo => EntryType::Fifo,
    };
    let name: &[u8] = match header.kind {
        EntryKind::Sparse(_) => b"GNUSparseFile.0/entry",
        _ => &header.name,
    };
    let or_zero = |value: u64, max: u64| if value <= max { value } else { 0 };
    let mut ustar = new_header(entry_type, name, or_zero(size, MAX_OCTAL_11));
    ustar.set_mode(header.mode);
    ustar.set_uid(or_zero(header.uid.into(), MAX_OCTAL_7));
    ustar.set_gid(or_zero(header.gid.into(), MAX_OCTAL_7));
    ustar.set_mtime(or_zero(header.mtime.try_into().unwrap_or(0), MAX_OCTAL_11));
    match &header.kind {
        EntryKind::HardLink(target) | EntryKind::Symlink(target) => {
            copy_truncated(&mut ustar.as_old_mut().linkname, target);
        }
        EntryKind::Char(device) | EntryKind::Block(device) => {
            ustar.set_device_major(device.major)?;
            ustar.set_device_minor(device.minor)?;
        }
        _ => {}
    }
    Ok(ustar)
}

/// A header owned by root, with mode 0644 and mtime 0.
fn new_header(entry_type: EntryType, name: &[u8], size: u64) -> tar::Header {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(entry_type);
    header.set_size(size);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    if let Some(fields) = header.as_ustar_mut() {
        // `set_path` would normalize the name, for example by removing `./`.
        let (prefix, name) = split_name(name).unwrap_or((b"", name));
        copy_truncated(&mut fields.prefix, prefix);
        copy_truncated(&mut fields.name, name);
        fields.set_device_major(0);
        fields.set_device_minor(0);
    }
    header
}

fn copy_truncated(field: &mut [u8], bytes: &[u8]) {
    let count = bytes.len().min(field.len());
    field[..count].copy_from_slice(&bytes[..count]);
}

/// The checksum is six digits, NUL and a space, as GNU tar and Go write it. The `tar` crate's seven
/// digits would change every layer digest.
fn with_checksum(mut header: tar::Header) -> [u8; BLOCK] {
    header.set_cksum();
    let checksum = &mut header.as_old_mut().cksum;
    checksum.rotate_left(1);
    checksum[7] = b' ';
    *header.as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Device, Entry};
    use crate::reader::Reader;
    use orc_notation::digest::Digest;

    fn header(name: &str, kind: EntryKind) -> Header {
        Header {
            nanos: 0,
            name: name.into(),
            kind,
            mode: 0o644,
            uid: 0,
            gid: 0,
            mtime: 1,
            xattrs: Vec::new(),
        }
    }

    fn write_entry(header: &Header, data: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = TarWriter::new(&mut bytes);
        writer.write_header(header).unwrap();
        writer.data(data).unwrap();
        assert_eq!(writer.finish().unwrap() as usize, bytes.len());
        bytes
    }

    fn read(bytes: &[u8]) -> (Entry, Vec<u8>) {
        let mut reader = Reader::new(bytes);
        let entry = reader.next_entry().unwrap().unwrap();
        let mut data = Vec::new();
        reader
            .read_data(&mut |piece| {
                data.extend_from_slice(piece);
                Ok(())
            })
            .unwrap();
        assert_eq!(reader.next_entry().unwrap(), None);
        assert!(reader.has_end_marker());
        (entry, data)
    }

    #[test]
    fn ustar_entries_get_no_pax_header() {
        let bytes = write_entry(&header("a", EntryKind::File(3)), b"abc");
        assert_eq!(bytes.len(), 4 * BLOCK);
        let (entry, data) = read(&bytes);
        assert_eq!((&entry.name[..], &data[..]), (&b"a"[..], &b"abc"[..]));
        let prefixed = format!("{}/{}", "p".repeat(150), "n".repeat(100));
        assert_eq!(
            write_entry(&header(&prefixed, EntryKind::Fifo), b"").len(),
            3 * BLOCK
        );
    }

    #[test]
    fn headers_round_trip() {
        let device = Device { major: 1, minor: 3 };
        let long = "x".repeat(250);
        let deep = format!("{}/", "d".repeat(101));
        for (name, kind) in [
            ("d/", EntryKind::Directory),
            (&deep, EntryKind::Directory),
            (&long, EntryKind::Fifo),
            (&long, EntryKind::Symlink(long.clone().into())),
            ("\u{e4}", EntryKind::HardLink(b"\xff".into())),
            ("c", EntryKind::Char(device)),
            ("b", EntryKind::Block(device)),
        ] {
            for mtime in [0, 1, -5, 8_589_934_591, 8_589_934_592] {
                for id in [0, 2_097_151, 2_097_152, u32::MAX - 1] {
                    let original = Header {
                        uid: id,
                        gid: id,
                        mtime,
                        mode: 0o7777,
                        xattrs: vec![(b"user.a".into(), b"\n1 b=c\n\0".into())],
                        ..header(name, kind.clone())
                    };
                    let (entry, _) = read(&write_entry(&original, b""));
                    assert_eq!(entry.name, original.name);
                    assert_eq!(entry.kind, kind);
                    assert_eq!((entry.uid, entry.gid, entry.mode), (id, id, 0o7777));
                    assert_eq!(entry.mtime.secs(), mtime);
                    assert_eq!(entry.xattrs, original.xattrs);
                }
            }
        }
    }

    /// Layer digests depend on these bytes.
    #[test]
    fn output_is_stable() {
        let device = Device { major: 1, minor: 3 };
        let piece = Extent {
            offset: 4096,
            length: 3,
        };
        let kinds = [
            (EntryKind::File(3), &b"abc"[..]),
            (
                EntryKind::Sparse(SparseMap::new(1 << 40, vec![piece], 3).unwrap()),
                b"abc",
            ),
            (EntryKind::Directory, b""),
            (EntryKind::Symlink(b"./a//b".into()), b""),
            (EntryKind::HardLink(vec![0xff; 101]), b""),
            (EntryKind::Char(device), b""),
            (EntryKind::Block(device), b""),
            (EntryKind::Fifo, b""),
        ];
        let prefixed = format!("{}/{}", "p".repeat(150), "n".repeat(100));
        let mut bytes = Vec::new();
        for (kind, data) in kinds {
            for name in ["./a", &prefixed, &"x".repeat(250)] {
                let mut entry = header(name, kind.clone());
                bytes.extend(write_entry(&entry, data));
                (entry.uid, entry.gid, entry.mode) = (2_097_152, 2_097_151, 0o7777);
                (entry.mtime, entry.nanos) = (-5, 7);
                entry.xattrs = vec![(b"user.\xff".into(), b"\n\0".into())];
                bytes.extend(write_entry(&entry, data));
            }
        }
        let huge = Header {
            mtime: 1 << 33,
            ..header("huge", EntryKind::File(1 << 33))
        };
        TarWriter::new(&mut bytes).write_header(&huge).unwrap();
        assert_eq!(
            Digest::of(&bytes).hex(),
            "6e5041e569e7440afd53c3f2196d36d1858c1a5cd9ade33840d0199a17bbb67f"
        );
    }

    #[test]
    fn sparse_files_round_trip() {
        let pieces = vec![
            Extent {
                offset: 4096,
                length: 3,
            },
            Extent {
                offset: 1 << 30,
                length: 2,
            },
            Extent {
                offset: 1 << 40,
                length: 0,
            },
        ];
        let map = SparseMap::new(1 << 40, pieces, 5).unwrap();
        let bytes = write_entry(&header("s", EntryKind::Sparse(map.clone())), b"abcde");
        assert!(bytes.len() < 8192);
        let (entry, data) = read(&bytes);
        assert_eq!(
            (entry.kind, &data[..]),
            (EntryKind::Sparse(map), &b"abcde"[..])
        );
        assert_eq!(entry.name, b"s");
    }
}
