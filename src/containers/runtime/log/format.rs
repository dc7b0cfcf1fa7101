//! The on-disk record format of container logs, and the names of their files.
//!
//! A record is `u32 length | u8 stream | i64 nanoseconds | bytes | u32 length`, little-endian. It holds
//! exactly one chunk read from the container, which may be binary. The trailing length lets a reader walk
//! backwards. Readers stop before a record that a crash has truncated, and the next writer removes it.
//!
//! A file that a rotation has begun starts with a link: an empty record with the time of the previous file's last
//! record. It tells a reader whose file was removed whether it has missed another one.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use orc_base::format::Format;
use orc_base::{Context, Error, Result, Time};
pub use orc_host::stream::Output as Stream;
use rustix::fs::{Mode, OFlags};

/// The version of the record format, which is stored in the data root.
pub const FORMAT: Format = Format {
    name: "container log",
    version: 1,
};
const HEADER_BYTES: usize = 13;
/// The size of a record's header and trailer together.
pub(super) const FRAMING_BYTES: usize = HEADER_BYTES + 4;
/// Far more than the shim reads at once.
pub(super) const MAX_DATA_BYTES: usize = 1 << 20;
pub(super) const READ_BYTES: usize = 64 << 10;
/// Maximum number of files per log, which bounds the search for rotated files.
pub const MAX_FILES: u32 = 100_000;

/// One chunk of output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub stream: Stream,
    /// When the shim read it.
    pub at: Time,
    /// The unmodified output.
    pub bytes: Vec<u8>,
}

fn stream_code(stream: Stream) -> u8 {
    match stream {
        Stream::Stdout => 1,
        Stream::Stderr => 2,
    }
}

fn stream_from_code(code: u8) -> Option<Stream> {
    [Stream::Stdout, Stream::Stderr]
        .into_iter()
        .find(|stream| stream_code(*stream) == code)
}

/// The result of parsing the record at the start of a buffer.
pub(crate) enum Parsed {
    Complete {
        record: Record,
        size: usize,
    },
    /// Valid so far, but incomplete.
    Partial,
    Corrupt,
}

pub(crate) fn parse(bytes: &[u8]) -> Parsed {
    let Some(header) = bytes.first_chunk::<HEADER_BYTES>() else {
        return Parsed::Partial;
    };
    let (length, stream, nanos) = split_header(header);
    let Some(stream) = stream_from_code(stream).filter(|_| length <= MAX_DATA_BYTES) else {
        return Parsed::Corrupt;
    };
    let Some(rest) = bytes[HEADER_BYTES..].get(..length + 4) else {
        return Parsed::Partial;
    };
    let (data, trailer) = rest.split_at(length);
    if trailer != &header[..4] {
        return Parsed::Corrupt;
    }
    Parsed::Complete {
        record: Record {
            stream,
            at: Time::from_nanos(nanos),
            bytes: data.to_vec(),
        },
        size: length + FRAMING_BYTES,
    }
}

pub(crate) fn header(length: usize, stream: Stream, time: Time) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&(length as u32).to_le_bytes());
    header[4] = stream_code(stream);
    header[5..].copy_from_slice(&time.nanos().to_le_bytes());
    header
}

fn split_header(header: &[u8; HEADER_BYTES]) -> (usize, u8, i64) {
    let [a, b, c, d, stream, nanos @ ..] = *header;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    (length, stream, i64::from_le_bytes(nanos))
}

/// Returns the record that ends at offset `end` and its start offset, or `None` if no valid record ends
/// there.
fn record_before(file: &File, end: u64) -> Result<Option<(Record, u64)>> {
    let Some(trailer_offset) = end.checked_sub(4) else {
        return Ok(None);
    };
    let mut trailer = [0; 4];
    file.read_exact_at(&mut trailer, trailer_offset)?;
    let length = u32::from_le_bytes(trailer) as usize;
    let start = end.checked_sub((length + FRAMING_BYTES) as u64);
    let Some(start) = start.filter(|_| length <= MAX_DATA_BYTES) else {
        return Ok(None);
    };
    let mut bytes = vec![0; length + FRAMING_BYTES];
    file.read_exact_at(&mut bytes, start)?;
    match parse(&bytes) {
        Parsed::Complete { record, .. } => Ok(Some((record, start))),
        Parsed::Partial | Parsed::Corrupt => Ok(None),
    }
}

/// Reads the records of a file from its end, in large blocks.
pub(super) struct Backwards<'f> {
    file: &'f File,
    /// The file offset at which `buffer` starts. It ends with the next record.
    position: u64,
    buffer: Vec<u8>,
}

impl<'f> Backwards<'f> {
    pub(super) fn new(file: &'f File) -> Result<Self> {
        Ok(Self {
            file,
            position: valid_length(file)?,
            buffer: Vec::new(),
        })
    }

    /// The previous record and its offset. `None` at the start of the file, and at a corrupt record.
    pub(super) fn previous(&mut self) -> Result<Option<(Record, u64)>> {
        self.fill(FRAMING_BYTES)?;
        let length = self
            .buffer
            .last_chunk()
            .map(|trailer| u32::from_le_bytes(*trailer) as usize);
        let Some(length) = length.filter(|length| *length <= MAX_DATA_BYTES) else {
            return Ok(None);
        };
        self.fill(length + FRAMING_BYTES)?;
        let Some(start) = self.buffer.len().checked_sub(length + FRAMING_BYTES) else {
            return Ok(None);
        };
        let Parsed::Complete { record, .. } = parse(&self.buffer[start..]) else {
            return Ok(None);
        };
        self.buffer.truncate(start);
        Ok(Some((record, self.position + start as u64)))
    }

    /// Extends the buffer to at least `bytes`, or to the start of the file.
    fn fill(&mut self, bytes: usize) -> Result<()> {
        if self.buffer.len() < bytes {
            let count = self.position.min(bytes.max(READ_BYTES) as u64);
            self.position -= count;
            let mut block = vec![0; count as usize];
            self.file.read_exact_at(&mut block, self.position)?;
            block.append(&mut self.buffer);
            self.buffer = block;
        }
        Ok(())
    }
}

/// The time of a file's first record.
pub(super) fn first_time(file: &File) -> Result<Option<Time>> {
    let mut header = [0; HEADER_BYTES];
    let is_complete = file.read_at(&mut header, 0)? == HEADER_BYTES;
    Ok(is_complete.then(|| Time::from_nanos(split_header(&header).2)))
}

/// The time of a file's last complete record.
pub(super) fn last_time(file: &File) -> Result<Option<Time>> {
    let last = record_before(file, valid_length(file)?)?;
    Ok(last.map(|(record, _)| record.at))
}

/// Whether `next` directly follows `previous`. That is unknown until `next` has a record.
pub(super) fn is_linked(previous: &File, next: &File) -> Result<Option<bool>> {
    let mut first = [0; FRAMING_BYTES];
    if next.read_at(&mut first, 0)? < FRAMING_BYTES {
        return Ok(None);
    }
    let Parsed::Complete { record, .. } = parse(&first) else {
        return Ok(Some(false));
    };
    Ok(Some(Some(record.at) == last_time(previous)?))
}

/// The end offset of the last complete record.
///
/// Usually that is the file size. After a crash, the records are scanned from the start.
pub(super) fn valid_length(file: &File) -> Result<u64> {
    let size = file.metadata()?.len();
    if size == 0 || record_before(file, size)?.is_some() {
        return Ok(size);
    }
    let mut end = 0;
    let mut head = [0; HEADER_BYTES];
    while size - end >= FRAMING_BYTES as u64 {
        file.read_exact_at(&mut head, end)?;
        let (length, stream, _) = split_header(&head);
        let next = end + (length + FRAMING_BYTES) as u64;
        if length > MAX_DATA_BYTES || stream_from_code(stream).is_none() || next > size {
            break;
        }
        end = next;
    }
    Ok(end)
}

/// The path of the file with this rotation index; 0 is the current file.
pub(super) fn rotated_path(path: &Path, index: u32) -> PathBuf {
    if index == 0 {
        return path.into();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{index}"));
    name.into()
}

/// Opens a log file, rejecting symlinks and anything that is not a regular file.
pub(super) fn open(path: &Path, flags: OFlags) -> Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = rustix::fs::open(path, flags, Mode::from_raw_mode(0o600)).map(File::from);
    let file = file.context(|| format!("open log {}", path.display()))?;
    if !file.metadata()?.is_file() {
        return Err(Error::invalid(format!(
            "log {} has been replaced and is not a regular file",
            path.display()
        )));
    }
    Ok(file)
}
