//! Resolves the destination of a copy in the image being built, and creates its parent directories.
//!
//! As in BuildKit, symlinks are followed inside the image, even dangling ones. Missing directories are
//! created with mode 0755 and the owner of the copy.

use std::ffi::OsStr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use orc_archive::linux::attributes::set_owner_and_mode;
use orc_base::{Context, Error, Kind, Result};
use orc_linux::root::Root;

use crate::copy::owner::Ids;
use crate::source::view::{file_type_at, open_no_symlinks, relative};

/// Mode of implicitly created parent directories.
const IMPLICIT_DIR_MODE: u32 = 0o755;
/// The kernel's limit for one path resolution (path_resolution(7)).
const MAX_SYMLINKS: usize = 40;
/// Maximum number of path components.
const MAX_DEPTH: usize = 512;

/// Resolves `path` inside `root` to a relative path without symlinks, `.` or `..`. Missing components are
/// kept as written.
pub(crate) fn resolve(root: &Root, path: &Path) -> Result<PathBuf> {
    // Errors are ignored here; creating the directories reports them.
    if let Ok(found) = root.canonical(path) {
        return Ok(relative(&found).to_owned());
    }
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

/// Creates the resolved `path` and its missing parents.
pub(crate) fn create_directories(root: &Root, path: &Path, owner: Option<Ids>) -> Result<()> {
    let directory = OFlags::PATH | OFlags::DIRECTORY;
    match open_no_symlinks(root.as_fd(), path, directory) {
        Ok(_) => return Ok(()),
        Err(error) if error.kind() == Kind::NotFound => {}
        Err(_) => return Err(not_a_directory_error(root, path)),
    }
    if path.components().count() > MAX_DEPTH {
        return Err(Error::invalid(format!(
            "path has more than {MAX_DEPTH} components"
        )));
    }
    let (Some(parent_path), Some(name)) = (path.parent(), path.file_name()) else {
        return Ok(());
    };
    create_directories(root, parent_path, owner)?;
    let parent = open_no_symlinks(root.as_fd(), parent_path, directory)?;
    rustix::fs::mkdirat(&parent, name, Mode::RWXU)
        .context(|| format!("create directory /{}", path.display()))?;
    let created = open_no_symlinks(
        parent.as_fd(),
        Path::new(name),
        OFlags::RDONLY | OFlags::DIRECTORY,
    )?;
    set_owner_and_mode(created, owner.unwrap_or((0, 0)), IMPLICIT_DIR_MODE)
}

fn not_a_directory_error(root: &Root, path: &Path) -> Error {
    let mut ancestors = path.ancestors().collect::<Vec<_>>();
    ancestors.reverse();
    let file = ancestors.iter().find(|ancestor| {
        let kind = file_type(root, ancestor);
        matches!(kind, Ok(Some(kind)) if kind != FileType::Directory)
    });
    match file {
        Some(file) => Error::invalid(format!("/{} is not a directory", file.display())),
        None => Error::invalid(format!("cannot create directory /{}", path.display())),
    }
}

/// The type of the file at the resolved `path`, or `None` if it does not exist.
pub(crate) fn file_type(root: &Root, path: &Path) -> Result<Option<FileType>> {
    let Some(name) = path.file_name() else {
        return Ok(Some(FileType::Directory));
    };
    let parent_path = path.parent().unwrap_or(Path::new(""));
    match open_no_symlinks(root.as_fd(), parent_path, OFlags::PATH | OFlags::DIRECTORY) {
        Ok(parent) => file_type_at(parent.as_fd(), name),
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Unlinks a file so that it can be replaced. Fails for a directory.
pub(crate) fn remove_file(parent: &OwnedFd, name: &OsStr, display_path: &Path) -> Result<()> {
    match rustix::fs::unlinkat(parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(Errno::ISDIR | Errno::PERM) => Err(Error::invalid(format!(
            "cannot replace directory /{} with a file",
            display_path.display()
        ))),
        Err(errno) => Err(errno).context(|| format!("replace /{}", display_path.display())),
    }
}
