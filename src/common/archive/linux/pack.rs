//! Archives a directory tree as it is, for `export` and `cp`.
//!
//! The tree may be in use and change concurrently; each entry reflects the moment at which the walk reached
//! it. Whiteout names have no special meaning.

use std::ffi::CString;
use std::fs::{File, Metadata};
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, Time};
use orc_linux::userns::IdMaps;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::linux::entries::{ArchiveBuilder, PackStats};
use crate::linux::walk::{self, Visitor, WalkAction, WalkEntry};
use crate::options::{Accept, NamedPath};

/// Writes the contents of `root` to `out`, with names relative to it. Blocks.
pub fn tree(root: BorrowedFd<'_>, out: &mut dyn Write, clamp: Option<Time>) -> Result<PackStats> {
    pack_contents(root, ArchiveBuilder::new(out, clamp))
}

/// Like [`tree`], with owners translated into the IDs of a user namespace.
pub fn tree_mapped(
    root: BorrowedFd<'_>,
    ids: Option<IdMaps>,
    out: &mut dyn Write,
) -> Result<PackStats> {
    pack_contents(root, ArchiveBuilder::new(out, None).with_id_maps(ids))
}

fn pack_contents(root: BorrowedFd<'_>, builder: ArchiveBuilder<'_>) -> Result<PackStats> {
    let mut visitor = PackVisitor(builder);
    walk::walk(root, &mut visitor)?;
    visitor.0.finish()
}

/// Writes `name` in `parent` recursively to `out`, as `archive_name`. Symlinks are archived, not followed.
/// Blocks.
pub fn subtree(
    parent: BorrowedFd<'_>,
    name: &Path,
    archive_name: &Path,
    ids: Option<IdMaps>,
    out: &mut dyn Write,
) -> Result<PackStats> {
    let mut visitor = PackVisitor(ArchiveBuilder::new(out, None).with_id_maps(ids));
    add_tree(&mut visitor, parent, name, archive_name)?;
    visitor.0.finish()
}

/// Writes several directories to `out`, each under its own name. Blocks.
pub fn trees(roots: &[(PathBuf, OwnedFd)], out: &mut dyn Write) -> Result<PackStats> {
    let mut visitor = PackVisitor(ArchiveBuilder::new(out, None));
    for (archive_name, root) in roots {
        add_tree(&mut visitor, root.as_fd(), Path::new("."), archive_name)?;
    }
    visitor.0.finish()
}

fn add_tree(
    visitor: &mut PackVisitor<'_>,
    parent: BorrowedFd<'_>,
    name: &Path,
    archive_name: &Path,
) -> Result<()> {
    let name = CString::new(name.as_os_str().as_bytes())
        .map_err(|_| Error::invalid("name contains a NUL byte"))?;
    let (stat, directory) = walk::stat_entry(parent, &name)?
        .ok_or_else(|| Error::not_found(format!("{} no longer exists", archive_name.display())))?;
    let entry = WalkEntry {
        path: archive_name,
        parent,
        name: &name,
        stat: &stat,
        directory: directory.as_ref().map(AsFd::as_fd),
    };
    visitor
        .visit(&entry)
        .context(|| walk::quoted_path(archive_name))?;
    if let Some(directory) = &directory {
        walk::walk_with_prefix(directory.as_fd(), archive_name, visitor)?;
    }
    Ok(())
}

/// Writes `files` to `out` without recursing, all owned by `owner`. A symlink in the last component is not
/// followed, and missing files are skipped. Blocks.
pub fn listed_files(
    files: &[NamedPath],
    owner: (u32, u32),
    accept: &Accept<'_>,
    out: &mut dyn Write,
) -> Result<PackStats> {
    let mut builder = ArchiveBuilder::new(out, None).owned_by(owner);
    for (index, file) in files.iter().enumerate() {
        add_file(&mut builder, file, &|found| accept(index, found))
            .context(|| walk::quoted_path(&file.path))?;
    }
    builder.finish()
}

fn add_file(
    builder: &mut ArchiveBuilder<'_>,
    file: &NamedPath,
    accept: &dyn Fn(&Metadata) -> bool,
) -> Result<()> {
    let (Some(parent), Some(name)) = (file.path.parent(), file.path.file_name()) else {
        return Err(Error::invalid("path has no file name"));
    };
    let name =
        CString::new(name.as_bytes()).map_err(|_| Error::invalid("name contains a NUL byte"))?;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let parent = match rustix::fs::open(parent, flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(()),
        other => other?,
    };
    // Through the open parent, so that renaming a directory cannot put another file behind the name.
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let found = match rustix::fs::openat(&parent, &name, flags, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(()),
        other => File::from(other?).metadata()?,
    };
    if !accept(&found) {
        return Ok(());
    }
    let Some((stat, directory)) = walk::stat_entry(parent.as_fd(), &name)? else {
        return Ok(());
    };
    if file.is_emptied && rustix::fs::FileType::from_raw_mode(stat.st_mode).is_file() {
        let (mut stat, name) = (stat, file.archive_name.as_os_str().as_bytes());
        stat.st_nlink = 1;
        return builder.add_without_data(&stat, name.to_vec(), crate::entry::EntryKind::File(0));
    }
    let entry = WalkEntry {
        path: &file.archive_name,
        parent: parent.as_fd(),
        name: &name,
        stat: &stat,
        directory: directory.as_ref().map(AsFd::as_fd),
    };
    builder.add(&entry, &file.archive_name)
}

struct PackVisitor<'o>(ArchiveBuilder<'o>);

impl Visitor for PackVisitor<'_> {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction> {
        self.0.add(entry, entry.path)?;
        Ok(WalkAction::Enter)
    }
}
