//! Unpacks one layer from its compressed stream into a directory.
//!
//! The caller verifies the digest, and removes the directory's contents after an error.

use std::io::BufRead;
use std::path::Path;
use std::sync::atomic::Ordering;

use orc_base::{Error, Result};

use orc_archive::limits::Limits;
use orc_archive::linux::unpack::{UnpackStats, Unpacker};
use orc_archive::reader::Reader;
use orc_archive::stream::{self, StreamMonitor, StreamSummary, UncompressedReader};

pub struct Options<'a> {
    pub limits: Limits,
    /// Whether the caller verifies the digest. Only then are irregular archives accepted.
    pub digest_known: bool,
    /// Shared progress counters and the cancellation flag.
    pub monitor: &'a StreamMonitor,
    /// Called periodically with the number of compressed bytes read.
    pub progress: &'a mut dyn FnMut(u64),
}

/// The result of unpacking a layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unpacked {
    /// A summary of the stream, including its digest.
    pub stream: StreamSummary,
    /// A summary of the files written.
    pub written: UnpackStats,
}

/// Unpacks the layer in `source` into `directory`, which must be trusted and empty.
pub fn unpack(
    source: impl BufRead + Send,
    directory: &Path,
    options: &mut Options<'_>,
) -> Result<Unpacked> {
    let limits = options.limits;
    let watch = options.monitor;
    let (written, passed) = stream::with_uncompressed_buffered(source, &limits, watch, |stream| {
        write(stream, directory, options)
    })?;
    Ok(Unpacked {
        stream: passed,
        written,
    })
}

fn write(
    stream: &mut UncompressedReader,
    directory: &Path,
    options: &mut Options<'_>,
) -> Result<UnpackStats> {
    let mut tree = Unpacker::new(directory, options.limits)?.reporting_holes(options.monitor);
    let mut reader = if options.digest_known {
        Reader::lenient(stream)
    } else {
        Reader::new(stream).open_ended(true)
    };
    let mut seen = 0;
    let mut report = || {
        let taken = options.monitor.compressed_bytes.load(Ordering::Relaxed);
        if taken != seen {
            seen = taken;
            (options.progress)(taken);
        }
    };
    while let Some(entry) = reader.next_entry()? {
        tree.set_compressed_bytes(options.monitor.compressed_bytes.load(Ordering::Relaxed));
        tree.write_entry(&entry, &mut |sink| {
            reader.read_data(&mut |bytes| {
                report();
                sink(bytes)
            })
        })?;
    }
    if !options.digest_known && !reader.has_end_marker() {
        return Err(Error::invalid(
            "missing end-of-archive marker: the input is truncated or not a tar archive",
        ));
    }
    tree.finish()
}
