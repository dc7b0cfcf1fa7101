//! Streams the entries of a layer into an image file.

use std::fs::File;
use std::io::{BufWriter, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::Ordering;

use orc_base::{Context, Result};

use super::encode::{self, BLOCK, SUPERBLOCK_OFFSET};
use super::tree::Tree;
use crate::entry::{Entry, EntryKind};
use crate::limits::Limits;
use crate::linux::contents::{self, Data};
use crate::linux::unpack::{UnpackStats, Unpacker};
use crate::name::quoted;
use crate::stream::StreamMonitor;

const BUFFER_BYTES: usize = 128 << 10;
/// Block numbers have 32 bits. This leaves half of them for the metadata.
const MAX_CONTENT_BYTES: u64 = 1 << 40;
/// The memory for the metadata of one layer, which is enough for about 100,000 entries.
const MAX_METADATA_BYTES: usize = 48 << 20;
/// The estimated memory of one name, without its text.
const BYTES_PER_NAME: usize = 256;

/// Reads `inos` from the superblock of a finished image.
pub fn inode_count(image: &File) -> Result<u64> {
    let mut count = [0; 8];
    image.read_exact_at(&mut count, SUPERBLOCK_OFFSET + 16)?;
    Ok(u64::from_le_bytes(count))
}

/// An image under construction.
pub struct ImageWriter<'a> {
    out: BufWriter<File>,
    position: u64,
    tree: Tree,
    /// The accepted entries, with the offsets of their contents.
    entries: Vec<(Entry, u64)>,
    /// The memory of their names, link targets and xattrs.
    text_bytes: usize,
    file_bytes: u64,
    limits: Limits,
    monitor: &'a StreamMonitor,
}

impl<'a> ImageWriter<'a> {
    /// Creates the file `path`, which must not exist. `monitor` belongs to the layer's stream.
    pub fn create(path: &Path, limits: Limits, monitor: &'a StreamMonitor) -> Result<Self> {
        let mut file = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
            .context(|| format!("create {}", path.display()))?;
        Ok(Self {
            position: file.seek(SeekFrom::Start(SUPERBLOCK_OFFSET + BLOCK as u64))?,
            out: BufWriter::with_capacity(BUFFER_BYTES, file),
            tree: Tree::new(),
            entries: Vec::new(),
            text_bytes: 0,
            file_bytes: 0,
            limits,
            monitor,
        })
    }

    pub fn stats(&self) -> UnpackStats {
        UnpackStats {
            entries: self.entries.len() as u64,
            file_bytes: self.file_bytes,
            has_root: self.tree.has_root,
        }
    }

    /// Returns `false`, without reading `data`, if the entry is not ordinary or exceeds a limit. Only
    /// [`Self::replay`] may follow then.
    pub fn add(&mut self, entry: &Entry, data: &mut Data<'_>) -> Result<bool> {
        if !self.reserve(entry) || self.tree.add(entry, self.block()).is_none() {
            return Ok(false);
        }
        self.entries.push((entry.clone(), self.position));
        match &entry.kind {
            EntryKind::File(_) => data(&mut |bytes| self.append(bytes)),
            EntryKind::Symlink(target) => self.append(target),
            _ => Ok(()),
        }
        .context(|| format!("archive entry {}", quoted(&entry.name)))?;
        let padding = self.position.next_multiple_of(BLOCK as u64) - self.position;
        self.append(&[0; BLOCK][..padding as usize])?;
        Ok(true)
    }

    /// Counts an entry against the limits.
    fn reserve(&mut self, entry: &Entry) -> bool {
        let xattrs = entry
            .xattrs
            .iter()
            .map(|(name, value)| name.len() + value.len() + BYTES_PER_NAME);
        // Both the tree and the entry have a copy.
        self.text_bytes += 2 * (entry.name.len() + xattrs.sum::<usize>());
        match &entry.kind {
            EntryKind::File(size) => self.file_bytes = self.file_bytes.saturating_add(*size),
            EntryKind::Symlink(target) | EntryKind::HardLink(target) => {
                self.text_bytes += target.len();
            }
            _ => {}
        }
        let compressed = self.monitor.compressed_bytes.load(Ordering::Relaxed);
        self.text_bytes + self.tree.names.len().max(self.entries.len()) * BYTES_PER_NAME
            <= MAX_METADATA_BYTES
            && self.file_bytes <= self.limits.file_bytes.min(MAX_CONTENT_BYTES)
            && self
                .limits
                .check_entries(self.entries.len() as u64 + 1, compressed)
                .is_ok()
    }

    fn block(&self) -> u32 {
        (self.position / BLOCK as u64) as u32
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.position += bytes.len() as u64;
        if contents::is_hole(bytes) {
            self.monitor
                .holes
                .fetch_add(bytes.len() as u64, Ordering::Relaxed);
            self.out.seek(SeekFrom::Start(self.position))?;
        } else {
            self.out.write_all(bytes)?;
        }
        Ok(())
    }

    /// Completes the image. The caller syncs it.
    pub fn finish(mut self) -> Result<UnpackStats> {
        let (stats, block) = (self.stats(), self.block());
        let superblock = encode::metadata(self.tree, block, &mut self.out)?;
        self.out.flush()?;
        self.out
            .get_ref()
            .write_all_at(&superblock, SUPERBLOCK_OFFSET)?;
        Ok(stats)
    }

    /// Abandons the image, and writes the accepted entries to `target`.
    pub fn replay(mut self, target: &mut Unpacker) -> Result<()> {
        self.out.flush()?;
        let (file, mut buffer) = (self.out.get_ref(), vec![0; BUFFER_BYTES]);
        file.set_len(self.position)?;
        target.set_compressed_bytes(self.monitor.compressed_bytes.load(Ordering::Relaxed));
        for (entry, start) in &self.entries {
            let size = if let EntryKind::File(size) = entry.kind {
                size
            } else {
                0
            };
            target.write_entry(entry, &mut |sink| {
                (0..size).step_by(BUFFER_BYTES).try_for_each(|offset| {
                    let chunk = &mut buffer[..(size - offset).min(BUFFER_BYTES as u64) as usize];
                    file.read_exact_at(chunk, start + offset)?;
                    sink(chunk)
                })
            })?;
        }
        Ok(())
    }
}
