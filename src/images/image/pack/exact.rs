//! Archives a tree for backup, preserving the root directory, all extended attributes, holes and nanosecond
//! timestamps.

use std::io::Write;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;

use orc_base::{Kind, Result};
use rustix::fs::FileType;

use orc_archive::linux::entries::ArchiveBuilder;
use orc_archive::linux::walk::{self, Visitor, WalkAction, WalkEntry};

/// Whether the receiver already has the regular file at a path.
pub(crate) type Unchanged<'a> = &'a dyn Fn(&[u8]) -> bool;

/// Writes `root` as a tar archive. With `unchanged`, this is one pass of a copy that is verified later:
/// unchanged files are skipped, and a file that shrinks or disappears is not an error. Blocking.
pub(crate) fn pack(
    root: BorrowedFd<'_>,
    out: &mut dyn Write,
    unchanged: Option<Unchanged<'_>>,
) -> Result<()> {
    let mut entries = ArchiveBuilder::new(out, None).exact(unchanged.is_some());
    entries.add_directory(root, b".".to_vec(), &rustix::fs::fstat(root)?)?;
    let mut packer = Packer { entries, unchanged };
    walk::walk(root, &mut packer)?;
    packer.entries.finish().map(drop)
}

struct Packer<'o, 'u> {
    entries: ArchiveBuilder<'o>,
    unchanged: Option<Unchanged<'u>>,
}

impl Visitor for Packer<'_, '_> {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction> {
        let path = entry.path.as_os_str().as_bytes();
        let is_unchanged = entry.kind() == FileType::RegularFile
            && self.unchanged.is_some_and(|unchanged| unchanged(path));
        // Additional hard links are always sent, because their target may have been replaced.
        if is_unchanged && self.entries.hard_link_target(entry.stat, path).is_none() {
            return Ok(WalkAction::Enter);
        }
        match self.entries.add(entry, entry.path) {
            Err(error) if error.kind() != Kind::NotFound => Err(error),
            _ => Ok(WalkAction::Enter),
        }
    }
}
