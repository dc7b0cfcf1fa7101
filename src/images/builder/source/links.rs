//! Follows the symlinks of a path one by one, inside a root.

use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::io::Errno;

use orc_base::{Context, Result};
use orc_linux::root::Root;

/// The kernel's limit for one path resolution (path_resolution(7)).
const MAX_SYMLINKS: usize = 40;
/// Maximum number of path components.
pub(crate) const MAX_DEPTH: usize = 512;

/// Resolves `path` to a relative path without symlinks, `.` or `..`. Missing components are kept as written.
/// `check` gets the path of each symlink before it is followed.
pub(crate) fn follow(
    root: &Root,
    path: &Path,
    check: &dyn Fn(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let mut pending: Vec<PathBuf> = components(path);
    let mut resolved = PathBuf::new();
    let mut links = 0;
    while let Some(component) = pending.pop() {
        if component == Path::new("..") {
            resolved.pop();
            continue;
        }
        let target = match root.parent_of(&resolved.join(&component)) {
            Ok((parent, name)) => read_link(&parent, name)?,
            Err(_) => None,
        };
        let Some(target) = target else {
            resolved.push(component);
            continue;
        };
        check(&resolved.join(&component))?;
        if target.has_root() {
            resolved.clear();
        }
        pending.extend(components(&target));
        links += 1;
        if links > MAX_SYMLINKS || pending.len() > MAX_DEPTH {
            return Err(Errno::LOOP).context(|| path.display().to_string());
        }
    }
    Ok(resolved)
}

/// The normal and `..` components of `path`, in reverse order.
fn components(path: &Path) -> Vec<PathBuf> {
    let is_relevant =
        |part: &Component<'_>| matches!(part, Component::Normal(_) | Component::ParentDir);
    let parts = path.components().rev().filter(is_relevant);
    parts.map(|part| part.as_os_str().into()).collect()
}

fn read_link(parent: &OwnedFd, name: &OsStr) -> Result<Option<PathBuf>> {
    match rustix::fs::readlinkat(parent, name, Vec::new()) {
        Ok(target) => Ok(Some(OsStr::from_bytes(target.to_bytes()).into())),
        Err(Errno::INVAL | Errno::NOENT) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}
