//! A tree, as it looks from inside, becomes an archive: what `export` and `cp` send.
//!
//! The tree may be in use and may change meanwhile; the archive then has what was there when the walk
//! came by. Names of whiteouts mean nothing here.

use std::ffi::CString;
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, Time};
use orc_linux::userns::IdMaps;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::linux::entries::{Entries, Packed};
use crate::linux::walk::{self, Met, Next, Visitor};
use crate::options::Named;

/// Writes all that is below the directory `root` to `out`, named from there. Blocks.
pub fn tree(root: BorrowedFd<'_>, out: &mut dyn Write, clamp: Option<Time>) -> Result<Packed> {
    contents(root, Entries::new(out, clamp))
}

/// [`tree`] with the owners that a user namespace sees.
pub fn tree_in(root: BorrowedFd<'_>, ids: Option<IdMaps>, out: &mut dyn Write) -> Result<Packed> {
    contents(root, Entries::new(out, None).seen_from(ids))
}

fn contents(root: BorrowedFd<'_>, entries: Entries<'_>) -> Result<Packed> {
    let mut visitor = TreeEntries(entries);
    walk::walk(root, &mut visitor)?;
    visitor.0.finish()
}

/// Writes `name` of the directory `parent`, and all below it, to `out` as `called`. Follows no link:
/// a link is packed as a link. Blocks.
pub fn one(
    parent: BorrowedFd<'_>,
    name: &Path,
    called: &Path,
    ids: Option<IdMaps>,
    out: &mut dyn Write,
) -> Result<Packed> {
    let mut visitor = TreeEntries(Entries::new(out, None).seen_from(ids));
    add_tree(&mut visitor, parent, name, called)?;
    visitor.0.finish()
}

/// Writes several directories to `out`, each under its own name. Blocks.
pub fn trees(roots: &[(PathBuf, OwnedFd)], out: &mut dyn Write) -> Result<Packed> {
    let mut visitor = TreeEntries(Entries::new(out, None));
    for (called, root) in roots {
        add_tree(&mut visitor, root.as_fd(), Path::new("."), called)?;
    }
    visitor.0.finish()
}

fn add_tree(
    visitor: &mut TreeEntries<'_>,
    parent: BorrowedFd<'_>,
    name: &Path,
    called: &Path,
) -> Result<()> {
    let name = CString::new(name.as_os_str().as_bytes())
        .map_err(|_| Error::invalid("name contains a NUL byte"))?;
    let (stat, directory) = walk::look(parent, &name)?
        .ok_or_else(|| Error::not_found(format!("{} no longer exists", called.display())))?;
    let met = Met {
        path: called,
        parent,
        name: &name,
        stat: &stat,
        directory: directory.as_ref().map(AsFd::as_fd),
    };
    visitor.meet(&met).context(|| walk::shown(called))?;
    if let Some(directory) = &directory {
        walk::walk_below(directory.as_fd(), called, visitor)?;
    }
    Ok(())
}

/// Writes `things` to `out`, none of them with what is below it. Follows no link at the end of a path.
/// What is gone is left out; all belongs to `owner`. Blocks.
pub fn several(things: &[Named], owner: (u32, u32), out: &mut dyn Write) -> Result<Packed> {
    let mut entries = Entries::new(out, None).owned_by(owner);
    for thing in things {
        single(&mut entries, thing).context(|| walk::shown(&thing.path))?;
    }
    entries.finish()
}

fn single(entries: &mut Entries<'_>, thing: &Named) -> Result<()> {
    let (Some(parent), Some(name)) = (thing.path.parent(), thing.path.file_name()) else {
        return Err(Error::invalid("path has no file name"));
    };
    let name =
        CString::new(name.as_bytes()).map_err(|_| Error::invalid("name contains a NUL byte"))?;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let parent = match rustix::fs::open(parent, flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::NOTDIR) => return Ok(()),
        other => other?,
    };
    let Some((stat, directory)) = walk::look(parent.as_fd(), &name)? else {
        return Ok(());
    };
    let met = Met {
        path: &thing.called,
        parent: parent.as_fd(),
        name: &name,
        stat: &stat,
        directory: directory.as_ref().map(AsFd::as_fd),
    };
    entries.add(&met, &thing.called)
}

struct TreeEntries<'o>(Entries<'o>);

impl Visitor for TreeEntries<'_> {
    fn meet(&mut self, met: &Met<'_>) -> Result<Next> {
        self.0.add(met, met.path)?;
        Ok(Next::Enter)
    }
}
