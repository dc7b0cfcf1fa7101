//! An append-only file that is rotated by size and holds only whole records.

use std::fs::File;
use std::io::{IoSlice, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use orc_base::{Context, Error, Result};
use rustix::fs::OFlags;

use crate::log::format::{MAX_FILES, open, rotated_path};
use crate::spec::LogSpec;

#[derive(Debug)]
pub(super) struct RotatingFile {
    path: PathBuf,
    max_bytes: u64,
    max_files: u32,
    /// Whether rotated files are compressed, and named `.N.gz`.
    pub(super) compress: bool,
    file: File,
    /// The end offset of the last complete record.
    size: u64,
}

impl RotatingFile {
    /// Opens or creates `path` with the limits of `spec`, and truncates it to `valid_length`.
    pub(super) fn open(
        path: &Path,
        spec: &LogSpec,
        valid_length: impl FnOnce(&File) -> Result<u64>,
    ) -> Result<Self> {
        if !(1..=MAX_FILES).contains(&spec.max_files) {
            return Err(Error::invalid(format!(
                "invalid number of log files {}: use 1 to {MAX_FILES}",
                spec.max_files
            )));
        }
        let file = open(path, OFlags::RDWR | OFlags::APPEND | OFlags::CREATE)?;
        let size = valid_length(&file)?;
        file.set_len(size)?;
        Ok(Self {
            path: path.into(),
            max_bytes: spec.max_bytes,
            max_files: spec.max_files,
            compress: false,
            file,
            size,
        })
    }

    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.size + bytes as u64 <= self.max_bytes
    }

    /// Rotates the file unless it has room for `bytes` more. Returns whether it is empty now.
    pub(super) fn make_room(&mut self, bytes: usize) -> Result<bool> {
        if self.size > 0 && !self.has_room(bytes) {
            self.rotate()?;
        }
        Ok(self.size == 0)
    }

    /// Appends all parts to the same file, or none of them on error.
    pub(super) fn append(&mut self, mut parts: &mut [IoSlice<'_>]) -> Result<()> {
        let length = parts.iter().map(|part| part.len()).sum();
        if length == 0 {
            return Ok(());
        }
        self.make_room(length)?;
        while !parts.is_empty() {
            match self.file.write_vectored(parts) {
                Ok(0) => return self.roll_back(std::io::ErrorKind::WriteZero.into()),
                Ok(written) => IoSlice::advance_slices(&mut parts, written),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => return self.roll_back(error),
            }
        }
        self.size += length as u64;
        Ok(())
    }

    /// Truncates a partially written record, for example when the disk is full.
    fn roll_back(&mut self, error: std::io::Error) -> Result<()> {
        self.file.set_len(self.size)?;
        Err(error).context(|| format!("write log {}", self.path.display()))
    }

    /// Renames the oldest file first, so that a crash in between loses nothing.
    fn rotate(&mut self) -> Result<()> {
        let path = &self.path;
        if self.max_files == 1 {
            orc_base::fs::remove_file(path)?;
        }
        let name = |index| {
            if self.compress && index > 0 {
                rotated_path(path, index).with_added_extension("gz")
            } else {
                rotated_path(path, index)
            }
        };
        let last = self.max_files - 1;
        let free = (1..last).find(|index| !name(*index).exists());
        for index in (0..free.unwrap_or(last)).rev() {
            let to = if index == 0 {
                rotated_path(path, 1)
            } else {
                name(index + 1)
            };
            let from = name(index);
            match std::fs::rename(&from, &to) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error).context(|| format!("rotate log {}", from.display()));
                }
                _ => {}
            }
        }
        let flags = OFlags::RDWR | OFlags::APPEND | OFlags::CREATE | OFlags::EXCL;
        self.file = open(path, flags)?;
        self.size = 0;
        if self.compress && last > 0 {
            // If there is no space for the copy, the file stays uncompressed until the next rotation replaces
            // it.
            let _ = compress(&rotated_path(path, 1));
        }
        Ok(())
    }
}

/// Replaces a file with `NAME.gz`, at the fastest level because the shim waits for it.
fn compress(path: &Path) -> Result<()> {
    let partial = path.with_added_extension("tmp");
    let target = open(&partial, OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC)?;
    let mut encoder = GzEncoder::new(target, Compression::fast());
    std::io::copy(&mut open(path, OFlags::RDONLY)?, &mut encoder)?;
    encoder.finish()?;
    std::fs::rename(&partial, path.with_added_extension("gz"))?;
    orc_base::fs::remove_file(path)
}
