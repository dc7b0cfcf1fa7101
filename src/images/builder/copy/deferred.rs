//! Archives the contents of a `COPY`'s new directories straight from their source.
//!
//! Nothing in the image can interfere with a directory that the step has just created. Its contents therefore
//! need not be created through overlayfs, only to be read back. The archive is the same either way.

use std::collections::HashMap;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use orc_archive::entry::EntryKind;
use orc_archive::linux::entries::ArchiveBuilder;
use orc_base::{Context, Result};
use orc_dockerfile::chmod::Chmod;
use rustix::fs::{OFlags, Stat};

use crate::copy::owner::Ids;
use crate::executor::cancel::CancelToken;
use crate::source::entry::{Entry, FileStamp, Kind};
use crate::source::view::View;

/// A smaller copy gains nothing, because its layer would be unpacked into a directory.
const MIN_ENTRIES: usize = 1000;

/// Whether deferring pays off for a source, and it has nothing that needs the file system: hard links,
/// special files, or names to reject.
pub(crate) fn is_suitable(entries: &[Entry]) -> bool {
    let is_plain = |entry: &Entry| match entry.kind {
        _ if entry
            .path
            .file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b".wh.")) =>
        {
            false
        }
        Kind::Directory => !entry.is_implied,
        Kind::File | Kind::Symlink(_) => entry.meta.links == 1,
        Kind::Emptied | Kind::Node(_) => false,
    };
    // In a user namespace, chown(2) decides which owners a file can have.
    entries.len() >= MIN_ENTRIES
        && entries.iter().all(is_plain)
        && !orc_linux::userns::in_user_namespace()
}

/// The contents that a copy has left out.
pub(crate) struct Deferred<'a> {
    pub(crate) view: &'a View,
    /// The directories that the paths of the entries are relative to, in the view and in the image.
    pub(crate) from: &'a Path,
    pub(crate) to: PathBuf,
    /// The descendants of each new directory, by its path in the image.
    pub(crate) directories: HashMap<PathBuf, &'a [Entry]>,
    pub(crate) owner: Option<Ids>,
    pub(crate) chmod: Option<&'a Chmod>,
    pub(crate) cancel: &'a CancelToken,
}

impl Deferred<'_> {
    /// Adds the deferred contents of `directory`, if any. Returns a file that has changed since the scan.
    pub(crate) fn archive(
        &self,
        directory: &Path,
        archive: &mut ArchiveBuilder<'_>,
    ) -> Result<Option<PathBuf>> {
        let (mut changed, kept) = (None, archive.keep_xattrs(self.view.xattr_filter()));
        for entry in self.directories.get(directory).copied().unwrap_or_default() {
            self.cancel.check()?;
            let from = self.from.join(&entry.path);
            if self
                .add(entry, &from, archive)
                .context(|| format!("copy /{}", from.display()))?
            {
                changed.get_or_insert(from);
            }
        }
        archive.keep_xattrs(kept);
        Ok(changed)
    }

    /// Returns whether the file has changed since the scan.
    fn add(&self, entry: &Entry, from: &Path, archive: &mut ArchiveBuilder<'_>) -> Result<bool> {
        let name = self.to.join(&entry.path).into_os_string().into_vec();
        match &entry.kind {
            Kind::Directory => {
                let directory = self.view.open(from, OFlags::RDONLY | OFlags::DIRECTORY)?;
                archive.add_directory(
                    &directory,
                    name,
                    &self.metadata(entry, rustix::fs::fstat(&directory)?),
                )?;
            }
            Kind::Symlink(target) => {
                let mut stat = self.metadata(entry, rustix::fs::fstat(self.view.root())?);
                stat.st_mode = 0o777;
                archive.add_without_data(&stat, name, EntryKind::Symlink(target.clone()))?;
            }
            Kind::File | Kind::Emptied | Kind::Node(_) => {
                let file = self.view.open_file(from)?;
                archive.add_open_file(
                    &file,
                    name,
                    &self.metadata(entry, rustix::fs::fstat(&file)?),
                )?;
                return Ok(FileStamp::from_stat(&rustix::fs::fstat(&file)?) != entry.meta.stamp);
            }
        }
        Ok(false)
    }

    /// Replaces everything that an archive takes from `stat`, except the size, with what the copy would have.
    fn metadata(&self, entry: &Entry, mut stat: Stat) -> Stat {
        let meta = &entry.meta;
        (stat.st_uid, stat.st_gid) = self.owner.unwrap_or((meta.uid, meta.gid));
        stat.st_mode = self.chmod.map_or(meta.mode, |chmod| {
            chmod.apply(meta.mode, entry.is_directory())
        });
        (stat.st_mtime, stat.st_nlink) = (meta.stamp.mtime.0, 1);
        stat
    }
}
