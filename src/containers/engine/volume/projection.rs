//! Updates the files in a volume atomically while containers read them.
//!
//! ```text
//! name    ──▶ ..data/name   the path that applications open; exists as long as the file does
//! ..data  ──▶ ..3f0c…       replaced by a rename, which is the atomic switch
//! ..3f0c…/name              a complete new version for each update; the old one is then removed
//! ```
//!
//! This is the kubelet's layout, which applications watch for changes. A crash leaves either the old or the
//! new version active, and at most one extra directory that the next update removes. Other entries in the
//! volume are not touched.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::{Read as _, Write as _};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use orc_base::{Context, Error, Id, Result};
use orc_host::volume::{Access, VolumeContent, VolumeFile};
use orc_linux::root::Root;
use orc_linux::userns;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

/// The symlink to the current version.
const DATA_LINK: &str = "..data";
/// The new symlink, before it is renamed over the current one.
const TEMP_LINK: &str = "..data_tmp";
/// Limits on the number of files in one volume and on their total size.
const MAX_FILES: usize = 10_000;
const MAX_BYTES: usize = 64 << 20;

/// Writes `content` into a volume's directory.
pub(crate) fn write_content(directory: &Path, content: &VolumeContent) -> Result<()> {
    let files = content.files.as_deref().unwrap_or_default();
    validate(&content.directories, files)?;
    let root = Root::open(directory)?;
    let volume_fd = root.open_at(".", OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?;
    if let Some(access) = content.access {
        set_access(volume_fd.as_fd(), access)?;
    }
    for path in &content.directories {
        create_directory(&root, volume_fd.as_fd(), path)
            .context(|| format!("failed to prepare subPath {path}"))?;
    }
    match content.files {
        // Applications reload when `..data` changes, which a restart of the daemon must not cause.
        Some(_) if is_current(&root, files).unwrap_or(false) => {
            update_links(volume_fd.as_fd(), files)
        }
        Some(_) => replace_files(&root, volume_fd.as_fd(), files),
        None => Ok(()),
    }
}

/// Rejects paths that leave the volume or give a file the reserved prefix `..`, and content that is too large.
fn validate(directories: &[String], files: &[VolumeFile]) -> Result<()> {
    let paths = directories.iter().map(|path| (path, false));
    for (path, is_reserved) in paths.chain(
        files
            .iter()
            .map(|file| (&file.path, file.path.starts_with(".."))),
    ) {
        let mut parts = Path::new(path).components().peekable();
        let is_non_empty = parts.peek().is_some();
        let is_plain = parts.all(|part| matches!(part, Component::Normal(_)));
        if !is_non_empty || !is_plain || is_reserved || path.contains('\0') {
            return Err(Error::invalid(format!(
                "invalid path `{}`: must be a relative path inside the volume",
                path.escape_default()
            )));
        }
    }
    let bytes: usize = files.iter().map(|file| file.content.0.len()).sum();
    match files.len() <= MAX_FILES && bytes <= MAX_BYTES {
        true => Ok(()),
        false => Err(Error::exhausted(format!(
            "volume content is too large: {} files and {bytes} bytes, the limit is {MAX_FILES} files and {MAX_BYTES} bytes",
            files.len()
        ))),
    }
}

fn set_access(file: BorrowedFd<'_>, access: Access) -> Result<()> {
    let (uid, gid) = (
        userns::mapped_uid(access.uid),
        userns::mapped_gid(access.gid),
    );
    // Set the owner first, because chown clears the setuid and setgid bits.
    rustix::fs::fchown(file, uid, gid)?;
    rustix::fs::fchmod(file, Mode::from_raw_mode(access.mode))?;
    Ok(())
}

/// Creates a directory and its missing parents, with the owner and mode of the volume's root.
fn create_directory(root: &Root, volume_fd: BorrowedFd<'_>, path: &str) -> Result<()> {
    if root.climbs_out(path)? {
        return Err(Error::invalid("a symlink leads outside of the volume"));
    }
    let stat = rustix::fs::fstat(volume_fd)?;
    let access = Access {
        uid: stat.st_uid,
        gid: stat.st_gid,
        mode: stat.st_mode & 0o7777,
    };
    let mut current = PathBuf::new();
    for part in Path::new(path).components() {
        current.push(part);
        if root.open_at(&current, OFlags::PATH, Mode::empty()).is_ok() {
            continue;
        }
        root.create_dir_all(&current, 0o755)?;
        let directory =
            root.open_at(&current, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?;
        set_access(directory.as_fd(), access)?;
    }
    Ok(())
}

/// Whether the current version has exactly these files.
fn is_current(root: &Root, files: &[VolumeFile]) -> Result<bool> {
    for file in files {
        let path = Path::new(DATA_LINK).join(&file.path);
        let found = root.open_at(path, OFlags::RDONLY | OFlags::NONBLOCK, Mode::empty())?;
        let (stat, access, mut content) = (rustix::fs::fstat(&found)?, file.access, Vec::new());
        let limit = file.content.0.len() as u64 + 1;
        std::fs::File::from(found)
            .take(limit)
            .read_to_end(&mut content)?;
        if content != file.content.0
            || stat.st_mode & 0o7777 != access.mode
            || userns::mapped_uid(access.uid).is_some_and(|uid| uid.as_raw() != stat.st_uid)
            || userns::mapped_gid(access.gid).is_some_and(|gid| gid.as_raw() != stat.st_gid)
        {
            return Ok(false);
        }
    }
    let version = root.open_at(DATA_LINK, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?;
    Ok(count_files(version.as_fd())? == files.len())
}

fn count_files(directory: BorrowedFd<'_>) -> Result<usize> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let count = |name: Vec<u8>| match rustix::fs::openat(directory, name, flags, Mode::empty()) {
        Ok(inner) => count_files(inner.as_fd()),
        Err(_) => Ok(1),
    };
    list_names(directory)?.into_iter().map(count).sum()
}

fn replace_files(root: &Root, volume_fd: BorrowedFd<'_>, files: &[VolumeFile]) -> Result<()> {
    let old_version = match rustix::fs::readlinkat(volume_fd, DATA_LINK, Vec::new()) {
        Ok(old_version) => Some(old_version),
        Err(Errno::NOENT) => None,
        Err(errno) => return Err(errno.into()),
    };
    let version = format!("..{}", Id::random().short());
    root.create_dir_all(&version, 0o755)?;
    for file in files {
        write_file(root, &version, file)
            .context(|| format!("write {} to the volume", file.path))?;
    }
    root.remove_all(TEMP_LINK)?;
    rustix::fs::symlinkat(&version, volume_fd, TEMP_LINK)?;
    rustix::fs::renameat(volume_fd, TEMP_LINK, volume_fd, DATA_LINK)?;
    update_links(volume_fd, files)?;
    for name in list_names(volume_fd)? {
        let is_old = Some(name.as_slice())
            == old_version
                .as_ref()
                .map(|old_version| old_version.to_bytes());
        let is_orphan =
            name.starts_with(b"..") && name.len() == version.len() && name != version.as_bytes();
        if is_old || is_orphan {
            root.remove_all(OsStr::from_bytes(&name))?;
        }
    }
    Ok(())
}

fn write_file(root: &Root, version: &str, file: &VolumeFile) -> Result<()> {
    let path = Path::new(version).join(&file.path);
    let parent = path.parent().unwrap_or(Path::new(version));
    root.create_dir_all(parent, 0o755)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW;
    let output: OwnedFd = root.open_at(&path, flags, Mode::RUSR | Mode::WUSR)?;
    let mut output = std::fs::File::from(output);
    output.write_all(&file.content.0)?;
    set_access(output.as_fd(), file.access)
}

/// Creates the top-level symlinks that applications open, and removes those of deleted files.
fn update_links(volume_fd: BorrowedFd<'_>, files: &[VolumeFile]) -> Result<()> {
    let first = |file: &VolumeFile| {
        let first = Path::new(&file.path).components().next();
        first.map(|part| part.as_os_str().as_bytes().to_vec())
    };
    let wanted: BTreeSet<Vec<u8>> = files.iter().filter_map(first).collect();
    let target = |name: &[u8]| [DATA_LINK.as_bytes(), b"/", name].concat();
    for name in &wanted {
        let name = name.as_slice();
        match rustix::fs::symlinkat(target(name), volume_fd, name) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    for name in list_names(volume_fd)? {
        let link_target = rustix::fs::readlinkat(volume_fd, name.as_slice(), Vec::new());
        let is_managed =
            link_target.is_ok_and(|link_target| link_target.to_bytes() == target(&name));
        if is_managed && !wanted.contains(&name) {
            rustix::fs::unlinkat(volume_fd, name.as_slice(), rustix::fs::AtFlags::empty())?;
        }
    }
    Ok(())
}

/// The names of the volume's top-level entries.
fn list_names(volume_fd: BorrowedFd<'_>) -> Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in rustix::fs::Dir::read_from(volume_fd)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if !matches!(name, b"." | b"..") {
            names.push(name.to_vec());
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use orc_host::container::Content;

    use super::*;

    fn files(files: &[(&str, &str)]) -> VolumeContent {
        let access = Access {
            uid: 3,
            gid: 4,
            mode: 0o440,
        };
        let files = files.iter().map(|(path, text)| VolumeFile {
            path: (*path).into(),
            content: Content(text.as_bytes().to_vec()),
            access,
        });
        VolumeContent {
            files: Some(files.collect()),
            ..VolumeContent::default()
        }
    }

    fn visible_names(directory: &Path) -> Vec<String> {
        let names = std::fs::read_dir(directory).unwrap();
        let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.filter(|name| !name.starts_with("..")).collect();
        names.sort();
        names
    }

    #[test]
    fn replaces_files_atomically_and_keeps_unmanaged_ones() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        std::fs::write(dir.join("mine"), b"x").unwrap();
        write_content(dir, &files(&[("a", "1"), ("sub/b", "2")])).unwrap();
        let open_file = std::fs::File::open(dir.join("a")).unwrap();
        assert_eq!(visible_names(dir), ["a", "mine", "sub"]);
        let stat = std::fs::metadata(dir.join("sub/b")).unwrap();
        assert_eq!(
            (stat.uid(), stat.gid(), stat.mode() & 0o7777),
            (3, 4, 0o440)
        );
        write_content(dir, &files(&[("a", "3")])).unwrap();
        assert_eq!(std::fs::read(dir.join("a")).unwrap(), b"3");
        assert_eq!(visible_names(dir), ["a", "mine"]);
        assert_eq!(
            open_file.metadata().unwrap().len(),
            1,
            "an open file should keep its old content"
        );
        let hidden = std::fs::read_dir(dir).unwrap().count() - 2;
        assert_eq!(
            hidden, 2,
            "only the ..data link and one version directory should remain"
        );
        write_content(dir, &files(&[])).unwrap();
        assert_eq!(visible_names(dir), ["mine"]);
    }

    #[test]
    fn paths_cannot_escape_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        std::fs::create_dir(&volume).unwrap();
        for bad in ["", "/etc/x", "../x", "a/../../x", "..data", "."] {
            assert!(
                write_content(&volume, &files(&[(bad, "1")])).is_err(),
                "{bad}"
            );
        }
        std::os::unix::fs::symlink("/", volume.join("out")).unwrap();
        let content = VolumeContent {
            directories: vec!["out/made".into()],
            ..VolumeContent::default()
        };
        write_content(&volume, &content).unwrap();
        assert!(
            volume.join("made").is_dir(),
            "symlinks should resolve inside the volume"
        );
    }

    #[test]
    fn unchanged_files_keep_their_version() {
        let dir = tempfile::tempdir().unwrap();
        let write = |content: &VolumeContent| {
            write_content(dir.path(), content).unwrap();
            std::fs::read_link(dir.path().join(DATA_LINK)).unwrap()
        };
        let both = files(&[("a", "1"), ("sub/b", "2")]);
        let mut private = both.clone();
        private.files.as_mut().unwrap()[0].access.mode = 0o400;
        for changed in [
            files(&[("a", "1")]),
            files(&[("a", "12"), ("sub/b", "2")]),
            private,
        ] {
            let version = write(&both);
            assert_eq!(write(&both), version);
            assert_ne!(write(&changed), version);
        }
    }

    #[test]
    fn subpath_is_an_existing_file_or_a_new_directory() {
        let dir = tempfile::tempdir().unwrap();
        let prepare = |path: &str| {
            let content = VolumeContent {
                directories: vec![path.into()],
                ..VolumeContent::default()
            };
            write_content(dir.path(), &content)
        };
        write_content(dir.path(), &files(&[("key", "1")])).unwrap();
        for (path, is_directory) in [("key", false), ("..data/key", false), ("absent", true)] {
            prepare(path).unwrap();
            assert_eq!(dir.path().join(path).is_dir(), is_directory, "{path}");
        }
        for (name, target) in [("up", ".."), ("away", "/nowhere")] {
            std::os::unix::fs::symlink(target, dir.path().join(name)).unwrap();
            let error = prepare(name).unwrap_err().to_string();
            assert!(error.starts_with("failed to prepare subPath"), "{error}");
        }
    }

    #[test]
    fn directories_inherit_volume_owner_and_mode() {
        let dir = tempfile::tempdir().unwrap();
        let content = VolumeContent {
            access: Some(Access {
                uid: 0,
                gid: 7,
                mode: 0o2777,
            }),
            directories: vec!["a/b".into()],
            files: None,
        };
        write_content(dir.path(), &content).unwrap();
        write_content(dir.path(), &content).unwrap();
        for path in ["a", "a/b"] {
            let stat = std::fs::metadata(dir.path().join(path)).unwrap();
            assert_eq!((stat.gid(), stat.mode() & 0o7777), (7, 0o2777));
        }
    }
}
