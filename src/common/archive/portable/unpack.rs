//! Unpacks an untrusted archive. Every path is resolved by `cap-std`, which never leaves the destination.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use cap_std::fs::{Dir, OpenOptions};
use orc_base::{Context, Error, Result, Time, os};

use crate::entry::{Entry, EntryKind};
use crate::limits::Limits;
use crate::name;
use crate::options::UnpackOptions;
#[cfg(unix)]
use crate::portable::unix::symlink;
#[cfg(windows)]
use crate::portable::windows::symlink;
use crate::reader::{Data, Reader, write_sparse};
use crate::stream::{self, StreamMonitor};

pub(crate) fn unpack(
    directory: &Path,
    options: UnpackOptions,
    tar: impl Read + Send,
) -> Result<()> {
    let root = Dir::open_ambient_dir(directory, cap_std::ambient_authority());
    let (limits, monitor) = (Limits::default(), StreamMonitor::default());
    let mut unpacker = Unpacker {
        root: root.context(|| format!("open {}", directory.display()))?,
        rename: options.rename,
        limits,
        file_bytes: 0,
        directories: Vec::new(),
        directory_bytes: 0,
    };
    let mut entries = 0;
    stream::with_uncompressed(tar, &limits, &monitor, |stream| {
        Reader::new(stream).for_each_entry(|entry, data| {
            entries += 1;
            limits.check_entries(entries, monitor.compressed_bytes.load(Ordering::Relaxed))?;
            unpacker
                .unpack_entry(entry, data)
                .context(|| format!("archive entry {}", name::quoted(&entry.name)))
        })
    })?;
    for (path, mode, mtime) in unpacker.directories.iter().rev() {
        // Windows cannot open a directory as a file.
        if let Ok(directory) = unpacker.root.open(path) {
            set_attributes(&directory.into_std(), *mode, *mtime)?;
        }
    }
    Ok(())
}

struct Unpacker {
    root: Dir,
    rename: Option<(Vec<u8>, Vec<u8>)>,
    limits: Limits,
    file_bytes: u64,
    /// Directory modes and timestamps are set at the end, after the last write into them.
    directories: Vec<(PathBuf, u32, Time)>,
    directory_bytes: usize,
}

impl Unpacker {
    fn path(&self, name: &[u8]) -> Result<PathBuf> {
        let name = name::renamed(name, self.rename.as_ref());
        let path: Option<PathBuf> = name::components(&name)?
            .into_iter()
            .map(os::file_name)
            .collect();
        path.ok_or_else(|| {
            Error::unsupported("a file cannot have this name here: write a tar archive instead")
        })
    }

    fn unpack_entry(&mut self, entry: &Entry, data: &mut Data<'_>) -> Result<()> {
        let (path, is_directory) = (self.path(&entry.name)?, entry.kind == EntryKind::Directory);
        let Some(parent) = path.parent() else {
            // The destination directory keeps its attributes.
            let replaced =
                || Error::invalid("cannot replace the root directory with a non-directory");
            return is_directory.then_some(()).ok_or_else(replaced);
        };
        self.root.create_dir_all(parent)?;
        let is_special = matches!(
            entry.kind,
            EntryKind::Fifo | EntryKind::Char(_) | EntryKind::Block(_)
        );
        match self.root.symlink_metadata(&path).map(|old| old.is_dir()) {
            _ if is_special => {}
            Ok(true) if !is_directory => {
                return Err(Error::invalid(
                    "cannot overwrite directory with non-directory",
                ));
            }
            Ok(false) if is_directory => {
                return Err(Error::invalid(
                    "cannot overwrite non-directory with directory",
                ));
            }
            // Removing the file first would destroy the target of a hard link to itself.
            Ok(false) if self.links_to(entry, &path) => return Ok(()),
            Ok(false) => self.root.remove_file(&path)?,
            Err(_) if is_directory => self.root.create_dir(&path)?,
            Ok(true) | Err(_) => {}
        }
        match &entry.kind {
            EntryKind::Directory => {
                // A later entry may replace a symlink in the path.
                let path = self.root.canonicalize(&path).unwrap_or(path);
                self.directory_bytes += path.as_os_str().len() + size_of::<(PathBuf, u32, Time)>();
                self.directories.push((path, entry.mode, entry.mtime));
                self.limits.check_directory_names(self.directory_bytes)
            }
            EntryKind::File(size) => {
                let mut file = self.create(&path, *size)?;
                data(&mut |bytes| Ok(file.write_all(bytes)?))?;
                set_attributes(&file, entry.mode, entry.mtime)
            }
            EntryKind::Sparse(map) => {
                let file = self.create(&path, map.size)?;
                write_sparse(&file, map, data)?;
                set_attributes(&file, entry.mode, entry.mtime)
            }
            EntryKind::Symlink(target) => symlink(&self.root, target, &path),
            EntryKind::HardLink(target) => {
                Ok(self.root.hard_link(self.path(target)?, &self.root, &path)?)
            }
            EntryKind::Fifo | EntryKind::Char(_) | EntryKind::Block(_) => Ok(()),
        }
    }

    fn links_to(&self, entry: &Entry, path: &Path) -> bool {
        matches!(&entry.kind, EntryKind::HardLink(target) if self.path(target).is_ok_and(|target| target == path))
    }

    fn create(&mut self, path: &Path, size: u64) -> Result<File> {
        self.file_bytes = self.file_bytes.saturating_add(size);
        self.limits.check_file_bytes(self.file_bytes)?;
        let file = self
            .root
            .open_with(path, OpenOptions::new().write(true).create_new(true))?
            .into_std();
        // Keep the file private until its real mode is set.
        os::set_mode(&file, 0o600)?;
        Ok(file)
    }
}

/// Set-ID bits are dropped, because the file belongs to the current user.
fn set_attributes(file: &File, mode: u32, mtime: Time) -> Result<()> {
    let seconds = Duration::from_secs(mtime.secs().try_into().unwrap_or(0));
    file.set_modified(UNIX_EPOCH + seconds)?;
    Ok(os::set_mode(file, mode & 0o777)?)
}
