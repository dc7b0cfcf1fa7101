//! Unpacks one layer from its compressed stream, into a directory or an EROFS image.
//!
//! The caller verifies the digest, and removes what was written after an error.

use std::io::BufRead;
use std::path::Path;
use std::sync::atomic::Ordering;

use orc_archive::entry::{Entry, EntryKind};
use orc_archive::limits::Limits;
use orc_archive::linux::erofs::ImageWriter;
use orc_archive::linux::unpack::{UnpackStats, Unpacker};
use orc_archive::reader::{Data, Reader};
use orc_archive::stream::{self, StreamMonitor, StreamSummary, UncompressedReader};
use orc_base::{Error, Result, fs};

/// A layer that reaches this size with too few entries for an image becomes a directory. That bounds what is
/// written twice.
const UNDECIDED_BYTES: u64 = 64 << 20;
/// A layer with more zeros in one file becomes a directory. The files of an image have no holes, so copying
/// one up would allocate them.
const MAX_HOLE_BYTES: u64 = 16 << 20;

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
    /// The path of an EROFS image to write instead of the directory, and the entries that a layer needs for it.
    pub image: Option<(&'a Path, u64)>,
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

/// Unpacks the layer in `source` into `directory`, which must be trusted and empty. It stays empty if
/// [`Options::image`] exists afterwards.
pub fn unpack(
    source: impl BufRead + Send,
    directory: &Path,
    options: &mut Options<'_>,
) -> Result<Unpacked> {
    let (limits, monitor) = (options.limits, options.monitor);
    let (written, stream) =
        stream::with_uncompressed_buffered(source, &limits, monitor, |stream| {
            write(stream, directory, options)
        })?;
    Ok(Unpacked { stream, written })
}

fn write(
    stream: &mut UncompressedReader,
    directory: &Path,
    options: &mut Options<'_>,
) -> Result<UnpackStats> {
    let mut target = Target::new(directory, options)?;
    let is_verified = options.origin == Origin::Verified;
    let mut reader = if is_verified {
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
        target.write(&entry, &mut |sink| {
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

/// Writes to the image for as long as that suits the layer, and otherwise to the directory.
struct Target<'a> {
    image: Option<(ImageWriter<'a>, &'a Path)>,
    min_entries: u64,
    directory: Unpacker,
    monitor: &'a StreamMonitor,
}

impl<'a> Target<'a> {
    fn new(directory: &Path, options: &Options<'a>) -> Result<Self> {
        let directory = Unpacker::new(directory, options.limits)?
            .reporting_holes(options.monitor)
            .keeping_zeros(options.origin == Origin::Build);
        let (image, min_entries) = match options.image {
            Some((path, min_entries)) => (
                Some((
                    ImageWriter::create(path, options.limits, options.monitor)?,
                    path,
                )),
                min_entries,
            ),
            None => (None, 0),
        };
        Ok(Self {
            image,
            min_entries,
            directory,
            monitor: options.monitor,
        })
    }

    fn write(&mut self, entry: &Entry, data: &mut Data<'_>) -> Result<()> {
        let holes = || self.monitor.holes.load(Ordering::Relaxed);
        if let Some((image, _)) = &mut self.image {
            let (stats, holes_before) = (image.stats(), holes());
            let has_few_large_files = stats.entries < self.min_entries
                && matches!(entry.kind, EntryKind::File(size) if stats.file_bytes.saturating_add(size) > UNDECIDED_BYTES);
            if !has_few_large_files && image.add(entry, data)? {
                return if holes() - holes_before > MAX_HOLE_BYTES {
                    self.abandon_image()
                } else {
                    Ok(())
                };
            }
        }
        self.abandon_image()?;
        self.directory
            .set_compressed_bytes(self.monitor.compressed_bytes.load(Ordering::Relaxed));
        self.directory.write_entry(entry, data)
    }

    fn abandon_image(&mut self) -> Result<()> {
        if let Some((image, path)) = self.image.take() {
            // The replay would count them a second time.
            let holes = self.monitor.holes.load(Ordering::Relaxed);
            image.replay(&mut self.directory)?;
            self.monitor.holes.store(holes, Ordering::Relaxed);
            fs::remove_file(path)?;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<UnpackStats> {
        if let Some((image, _)) = self
            .image
            .take_if(|(image, _)| image.stats().entries >= self.min_entries)
        {
            return image.finish();
        }
        self.abandon_image()?;
        self.directory.finish()
    }
}
