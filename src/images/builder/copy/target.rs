//! Resolves the destination of a copy in the image being built, and creates its parent directories.
//!
//! As in BuildKit, symlinks are followed inside the image, even dangling ones. Missing directories are
//! created with the owner of the copy, and with its octal `--chmod` or else 0755.

use std::ffi::OsStr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use orc_base::{Context, Error, Kind, Result};
use orc_linux::root::Root;
use orc_linux::userns;

use crate::copy::owner::Ids;
use crate::source::links::{self, MAX_DEPTH};
use crate::source::view::{file_type_at, open_no_symlinks, relative};

/// Mode of implicitly created parent directories.
pub(crate) const IMPLICIT_DIR_MODE: u32 = 0o755;
/// BuildKit's daemon creates them with this umask.
const UMASK: u32 = 0o022;

/// Resolves `path` inside `root` to a relative path without symlinks, `.` or `..`. Missing components are
/// kept as written.
pub(crate) fn resolve(root: &Root, path: &Path) -> Result<PathBuf> {
    // Errors are ignored here; creating the directories reports them.
    if let Ok(found) = root.canonical(path) {
        return Ok(relative(&found).to_owned());
    }
    links::follow(root, path, &|_| Ok(()))
}

/// Creates the resolved `path` and its missing parents. They inherit from a set-group-ID directory.
pub(crate) fn create_directories(
    root: &Root,
    path: &Path,
    owner: Option<Ids>,
    mode: u32,
) -> Result<()> {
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
    create_directories(root, parent_path, owner, mode)?;
    let parent = open_no_symlinks(root.as_fd(), parent_path, directory)?;
    rustix::fs::mkdirat(&parent, name, Mode::RWXU)
        .context(|| format!("create directory /{}", path.display()))?;
    let created = open_no_symlinks(
        parent.as_fd(),
        Path::new(name),
        OFlags::RDONLY | OFlags::DIRECTORY,
    )?;
    let inherited = Mode::from_raw_mode(rustix::fs::fstat(&created)?.st_mode) & Mode::SGID;
    if let Some((user, group)) = owner {
        rustix::fs::fchown(
            &created,
            userns::mapped_uid(user),
            userns::mapped_gid(group),
        )?;
    }
    Ok(rustix::fs::fchmod(
        &created,
        Mode::from_raw_mode(mode & 0o777 & !UMASK) | inherited,
    )?)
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

/// Whether a layer that creates the directories of `path` anew, with `owner`, fits on `root`: it replaces no symlink,
/// and resets no directory's attributes unless it has an owner to give it.
pub(crate) fn can_be_linked(root: &Root, path: &str, owner: Option<Ids>) -> Result<bool> {
    let whole = relative(Path::new(path));
    for ancestor in whole
        .ancestors()
        .filter(|ancestor| ancestor.file_name().is_some())
    {
        let stat = match open_no_symlinks(root.as_fd(), ancestor, OFlags::PATH | OFlags::DIRECTORY)
        {
            Ok(directory) => rustix::fs::fstat(directory)?,
            Err(error) if error.kind() == Kind::NotFound => continue,
            // A file that the copy replaces, or a symlink.
            Err(_) if ancestor == whole && !path.ends_with('/') => {
                if matches!(file_type(root, ancestor), Ok(Some(FileType::RegularFile))) {
                    continue;
                }
                return Ok(false);
            }
            Err(_) => return Ok(false),
        };
        let is_plain = stat.st_mode & 0o7777 == IMPLICIT_DIR_MODE
            && (owner.is_some() || (stat.st_uid, stat.st_gid) == (0, 0));
        // Without a slash, a file would replace the directory.
        if !is_plain || (ancestor == whole && !path.ends_with('/')) {
            return Ok(false);
        }
    }
    Ok(true)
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
