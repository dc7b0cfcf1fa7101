//! Unpacks one layer from its compressed stream into a directory.
//!
//! The caller verifies the digest, and removes what was written after an error.

use std::io::BufRead;
use std::path::Path;
use std::sync::atomic::Ordering;

use orc_archive::limits::Limits;
use orc_archive::linux::unpack::{UnpackStats, Unpacker};
use orc_archive::reader::Reader;
use orc_archive::stream::{self, StreamMonitor, StreamSummary, UncompressedReader};
use orc_base::{Error, Result};

/// Where an archive comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The caller verifies its digest, so irregular archives are accepted.
    Verified,
    Unverified,
    /// A build step. Zeros do not become holes, so that packing the layer again gives the same archive.
    Build,
}

pub struct Options<'a> {
    pub limits: Limits,
    pub origin: Origin,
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
    let (limits, monitor) = (options.limits, options.monitor);
    let (written, stream) = stream::with_uncompressed_hashed(source, &limits, monitor, |stream| {
        write(stream, directory, options)
    })?;
    Ok(Unpacked { stream, written })
}

fn write(
    stream: &mut UncompressedReader,
    directory: &Path,
    options: &mut Options<'_>,
) -> Result<UnpackStats> {
    let monitor = options.monitor;
    orc_archive::linux::attributes::remove_acls(directory)?;
    let mut target = Unpacker::new(directory, options.limits)?
        .reporting_holes(monitor)
        .keeping_zeros(options.origin == Origin::Build);
    let is_verified = options.origin == Origin::Verified;
    let mut reader = if is_verified {
        Reader::lenient(stream)
    } else {
        Reader::new(stream).open_ended(true)
    };
    let mut seen = 0;
    let mut report = || {
        let taken = monitor.compressed_bytes.load(Ordering::Relaxed);
        if taken != seen {
            seen = taken;
            (options.progress)(taken);
        }
    };
    while let Some(entry) = reader.next_entry()? {
        target.set_compressed_bytes(monitor.compressed_bytes.load(Ordering::Relaxed));
        target.write_entry(&entry, &mut |sink| {
            reader.read_data(&mut |bytes| {
                report();
                sink(bytes)
            })
        })?;
    }
    if !is_verified && !reader.has_end_marker() {
        return Err(Error::invalid(
            "missing end-of-archive marker: the input is truncated or not a tar archive",
        ));
    }
    target.finish()
}
