//! Lists the changes that an upper directory makes to the layers below it, as shown by `diff`.
//!
//! Overlayfs copies a file up when it is opened for writing, even if it is never modified, so each entry is
//! compared with the lower layers. As in Docker, a directory is reported if it or anything in it has changed.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use orc_base::Result;
use orc_host::container::archive::{ChangeKind, PathChange};
use orc_linux::root::Root;

use crate::pack::layer::{is_opaque, is_whiteout, open};
use crate::pack::mount_stubs::{self, MountStubs};
use orc_archive::linux::walk::{self, Visitor, WalkAction, WalkEntry};

/// Returns the changes that `upper` makes, sorted by path. Skips mount stubs. Blocking.
pub fn changes(upper: &Path, stubs: &MountStubs) -> Result<Vec<PathChange>> {
    let directory = open(upper)?;
    let mut visitor = DiffVisitor {
        lower: stubs.lower(),
        stubs,
        changes: BTreeMap::new(),
    };
    walk::walk(directory.as_fd(), &mut visitor)?;
    let changes = visitor.changes.into_iter().map(|(path, kind)| PathChange {
        kind,
        path: format!("/{}", path.to_string_lossy()),
    });
    Ok(changes.collect())
}

struct DiffVisitor<'a> {
    lower: &'a Root,
    stubs: &'a MountStubs,
    changes: BTreeMap<OsString, ChangeKind>,
}

impl DiffVisitor<'_> {
    /// Records a change, and marks the directories above it as modified. The walk visits a directory
    /// before its entries, so a change of the directory itself takes precedence.
    fn record(&mut self, mut kind: ChangeKind, path: &Path) {
        for path in path.ancestors().filter(|path| *path != Path::new("")) {
            self.changes.entry(path.into()).or_insert(kind);
            kind = ChangeKind::Modified;
        }
    }

    /// For an opaque directory, reports every lower entry that it lacks as deleted.
    fn record_hidden_entries(
        &mut self,
        visited: &WalkEntry<'_>,
        directory: BorrowedFd<'_>,
    ) -> Result<()> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW;
        let Ok(lower) = self.lower.open_at(visited.path, flags, Mode::empty()) else {
            return Ok(());
        };
        for entry in rustix::fs::Dir::read_from(&lower)? {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            let upper_stat = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW);
            if matches!(upper_stat, Err(Errno::NOENT)) {
                let path = visited.path.join(OsStr::from_bytes(name.to_bytes()));
                self.record(ChangeKind::Deleted, &path);
            }
        }
        Ok(())
    }
}

impl Visitor for DiffVisitor<'_> {
    fn visit(&mut self, visited: &WalkEntry<'_>) -> Result<WalkAction> {
        if self.stubs.contains(visited)? {
            return Ok(WalkAction::Skip);
        }
        let before = mount_stubs::stat_lower(self.lower, visited.path)?;
        if is_whiteout(visited) {
            // A whiteout without a lower entry hides nothing.
            if before.is_some() {
                self.record(ChangeKind::Deleted, visited.path);
            }
            return Ok(WalkAction::Skip);
        }
        match before {
            None => self.record(ChangeKind::Added, visited.path),
            Some(before) => {
                if !is_unchanged(self.lower, visited, &before)? {
                    self.record(ChangeKind::Modified, visited.path);
                }
                if let Some(directory) = visited.directory
                    && is_opaque(directory)?
                {
                    self.record_hidden_entries(visited, directory)?;
                }
            }
        }
        Ok(WalkAction::Enter)
    }
}

/// Whether an entry is unchanged from the lower layer. Directory times are ignored, because they change with
/// the contents.
fn is_unchanged(lower: &Root, visited: &WalkEntry<'_>, before: &Stat) -> Result<bool> {
    let now = visited.stat;
    let same_metadata = (now.st_mode, now.st_uid, now.st_gid, now.st_rdev)
        == (before.st_mode, before.st_uid, before.st_gid, before.st_rdev);
    if !same_metadata || visited.directory.is_some() {
        return Ok(same_metadata);
    }
    let same_mtime = (now.st_mtime, now.st_mtime_nsec) == (before.st_mtime, before.st_mtime_nsec);
    if !same_mtime || now.st_size != before.st_size {
        return Ok(false);
    }
    if visited.kind() != FileType::Symlink {
        return Ok(true);
    }
    let (parent, name) = lower.parent_of(visited.path)?;
    let old_target = rustix::fs::readlinkat(parent, name, Vec::new())?;
    Ok(old_target == rustix::fs::readlinkat(visited.parent, visited.name, Vec::new())?)
}
