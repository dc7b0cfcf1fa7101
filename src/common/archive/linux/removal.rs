//! Removes untrusted directory trees.
//!
//! A container can leave a tree that is deeper than `PATH_MAX` or the file descriptor limit allows, so
//! nothing here recurses: deep subtrees are first renamed to siblings of the tree and removed from there. All
//! calls are relative to open directories, and symlinks are never followed.

use std::ffi::{CString, OsStr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, Mode, OFlags};
use rustix::io::Errno;

use orc_base::{Context, Error, Kind, Result, id};

/// Limit on the directories that are open at once.
const MAX_OPEN: usize = 32;

/// Removes the file, symlink or tree at `path`, which itself must be trusted. Succeeds if it does not exist.
pub fn remove_tree(path: &Path) -> Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(Error::invalid(format!(
            "path `{}` has no file name",
            path.display()
        )));
    };
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    match rustix::fs::open(parent, flags, Mode::empty()) {
        Ok(parent) => remove_at(parent.as_fd(), name),
        Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
    .context(|| format!("remove {}", path.display()))
}

/// Removes `name` recursively. Deep subtrees are temporarily moved into `parent` under random names.
pub fn remove_at(parent: BorrowedFd<'_>, name: &OsStr) -> Result<()> {
    let name = CString::new(name.as_bytes())
        .map_err(|_| Error::new(Kind::Invalid, "name contains a NUL byte"))?;
    let mut trees = vec![name];
    while let Some(tree) = trees.pop() {
        remove_shallow(parent, &tree, &mut trees)?;
    }
    Ok(())
}

/// An open directory on the path being descended.
struct Level {
    fd: OwnedFd,
    name: CString,
    /// Those not removed yet.
    subdirectories: Vec<CString>,
}

/// Removes one tree, except for subtrees deeper than `MAX_OPEN`, which are moved up and added to `deferred`.
fn remove_shallow(
    parent: BorrowedFd<'_>,
    tree: &CString,
    deferred: &mut Vec<CString>,
) -> Result<(), Errno> {
    if unlink(parent, tree)? {
        return Ok(());
    }
    let mut levels = Vec::new();
    levels.extend(open_level(parent, tree.clone())?);
    loop {
        let depth = levels.len();
        let Some(level) = levels.last_mut() else {
            return Ok(());
        };
        let Some(child) = level.subdirectories.pop() else {
            let emptied = levels
                .pop()
                .expect("the stack is not empty inside the loop");
            let level_parent = levels.last().map_or(parent, |level| level.fd.as_fd());
            ignore_not_found(rustix::fs::unlinkat(
                level_parent,
                &emptied.name,
                AtFlags::REMOVEDIR,
            ))?;
            continue;
        };
        // An empty directory can be removed without opening it.
        if rustix::fs::unlinkat(&level.fd, &child, AtFlags::REMOVEDIR).is_ok() {
            continue;
        }
        if depth < MAX_OPEN {
            let next = open_level(level.fd.as_fd(), child)?;
            levels.extend(next);
            continue;
        }
        let unique = format!(".deep-{}", id::hex(&id::random_bytes::<8>()));
        let unique = CString::new(unique).expect("hex digits contain no NUL");
        rustix::fs::renameat(&level.fd, &child, parent, &unique)?;
        deferred.push(unique);
    }
}

/// Opens a directory, unlinks its files and lists its subdirectories. Returns `None` if it was removed
/// concurrently.
fn open_level(parent: BorrowedFd<'_>, name: CString) -> Result<Option<Level>, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let fd = match rustix::fs::openat(parent, &name, flags, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(None),
        other => other?,
    };
    let mut subdirectories = Vec::new();
    for entry in Dir::read_from(&fd)? {
        let entry = entry?;
        let child = entry.file_name();
        if matches!(child.to_bytes(), b"." | b"..") {
            continue;
        }
        let directory = entry.file_type() == rustix::fs::FileType::Directory;
        if directory || !unlink(fd.as_fd(), child)? {
            subdirectories.push(child.to_owned());
        }
    }
    Ok(Some(Level {
        fd,
        name,
        subdirectories,
    }))
}

/// Returns `false` if `name` is a directory, and `true` if it no longer exists.
fn unlink(parent: BorrowedFd<'_>, name: &std::ffi::CStr) -> Result<bool, Errno> {
    match rustix::fs::unlinkat(parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(true),
        Err(Errno::ISDIR | Errno::PERM) => Ok(false),
        Err(errno) => Err(errno),
    }
}

fn ignore_not_found(result: Result<(), Errno>) -> Result<(), Errno> {
    match result {
        Err(Errno::NOENT) => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn removes_trees_deeper_than_any_path() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("tree");
        std::fs::create_dir(&top).unwrap();
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let mut fd = rustix::fs::open(&top, flags, Mode::empty()).unwrap();
        for depth in 0..3_000 {
            rustix::fs::mkdirat(&fd, "d", Mode::RWXU).unwrap();
            if depth % 500 == 0 {
                rustix::fs::symlinkat("/etc", &fd, "link").unwrap();
                rustix::fs::mkdirat(&fd, "side", Mode::RWXU).unwrap();
            }
            fd = rustix::fs::openat(&fd, "d", flags, Mode::empty()).unwrap();
        }
        drop(fd);
        remove_tree(&top).unwrap();
        remove_tree(&top).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn removes_wide_trees_without_following_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let (top, outside) = (dir.path().join("tree"), dir.path().join("outside"));
        std::fs::create_dir_all(&outside).unwrap();
        std::fs::write(outside.join("secret"), b"untouched").unwrap();
        for n in 0..2_000 {
            std::fs::create_dir_all(top.join(format!("{n}/x"))).unwrap();
        }
        symlink(&outside, top.join("link")).unwrap();
        symlink(&outside, dir.path().join("top-link")).unwrap();
        remove_tree(&top).unwrap();
        remove_tree(&dir.path().join("top-link")).unwrap();
        remove_tree(&dir.path().join("missing/x")).unwrap();
        assert_eq!(std::fs::read(outside.join("secret")).unwrap(), b"untouched");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
