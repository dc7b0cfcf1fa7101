//! Unpacks build contexts and the archives that `ADD` extracts.
//!
//! Uses the same hardened reader as layers, which confines where entries are written. These archives are not
//! layers, so whiteout names are rejected: such a file could not be stored in the image.

use std::fs::File;
use std::io::{BufReader, Read, Seek};
use std::os::fd::{AsFd, AsRawFd};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use orc_base::{Context, Error, Result};

use orc_archive::compression::{Compression, MAGIC_BYTES};
use orc_archive::entry::Entry;
use orc_archive::limits::Limits;
use orc_archive::linux::path::{self, EntryPath};
use orc_archive::linux::unpack::Unpacker;
use orc_archive::reader::Reader;
use orc_archive::stream::{self, StreamMonitor, read_full};

/// Unpacks the tar archive `source`, compressed or not, into an open directory, which keeps its own attributes.
/// `owner` overrides the archive's ownership. Calls `check_cancelled` before each entry. Blocking.
///
/// It is as lenient as Go's tar reader, and returns whether the archive had an end marker. Docker's CLI sends none
/// after appending a Dockerfile to a context.
pub fn unpack(
    source: impl Read + Send,
    directory: impl AsFd,
    owner: Option<(u32, u32)>,
    limits: Limits,
    check_cancelled: &(dyn Fn() -> Result<()> + Sync),
) -> Result<bool> {
    let watch = StreamMonitor::default();
    let directory = PathBuf::from(format!("/proc/self/fd/{}", directory.as_fd().as_raw_fd()));
    stream::with_uncompressed_ignoring_trailer(source, &limits, &watch, |stream| {
        let mut reader = Reader::lenient(stream);
        let mut tree = Unpacker::new(&directory, limits)?
            .keeping_root()
            .reporting_holes(&watch);
        while let Some(mut entry) = reader.next_entry()? {
            check_cancelled()?;
            reject_whiteout(&entry)?;
            tree.set_compressed_bytes(watch.compressed_bytes.load(Ordering::Relaxed));
            if let Some((uid, gid)) = owner {
                (entry.uid, entry.gid) = (uid, gid);
            }
            tree.write_entry(&entry, &mut |sink| reader.read_data(sink))?;
        }
        tree.finish()?;
        Ok(reader.has_end_marker())
    })
}

fn reject_whiteout(entry: &Entry) -> Result<()> {
    match path::parse_layer_name(&entry.name) {
        Ok(
            EntryPath::Whiteout(_)
            | EntryPath::Opaque(_)
            | EntryPath::AufsLink(_)
            | EntryPath::Ignored,
        ) => Err(Error::invalid(format!(
            "archive entry {}: names starting with `.wh.` are reserved for whiteouts",
            path::quoted(&entry.name)
        ))),
        _ => Ok(()),
    }
}

/// Whether a file is a tar archive, compressed or not, judged by its first entry.
pub fn is_archive(mut file: &File) -> Result<bool> {
    let mut magic = vec![0; MAGIC_BYTES];
    let count = read_full(&mut file, &mut magic)?;
    magic.truncate(count);
    let Ok(compression) = Compression::detect(&magic) else {
        return Ok(false);
    };
    file.rewind()?;
    let has_entry = |stream: &mut dyn Read| -> Result<bool> {
        // Enough for one header and its extended headers.
        let stream = BufReader::new(stream.take(4 << 20));
        Ok(matches!(Reader::lenient(stream).next_entry(), Ok(Some(_))))
    };
    let decoder = compression.decoder(BufReader::new(file));
    let mut decoder = decoder.context(|| "detect the archive format")?;
    let is_archive = has_entry(&mut decoder)?;
    drop(decoder);
    file.rewind()?;
    Ok(is_archive)
}

/// Whether the bytes start with a compression or tar magic number.
pub fn has_archive_magic(bytes: &[u8]) -> bool {
    let compressed = !matches!(Compression::detect(bytes), Ok(Compression::None));
    compressed || bytes.get(257..262) == Some(b"ustar")
}
