//! Puts files into a volume so that they change all at once, while containers read them.
//!
//! ```text
//! name    ──▶ ..data/name          what programs open; made once, taken away with its file
//! ..data  ──▶ ..3f0c…              renamed over the old link: the one moment of change
//! ..3f0c… /name                    a whole new set each time; the old one goes afterwards
//! ```
//!
//! This is the layout that Kubernetes' agents use and programs watch for. A crash leaves the old set or the new
//! one in force, and at most a directory that the next call removes. What has other names is not touched.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::Write as _;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use orc_base::{Context, Error, Id, Result};
use orc_host::volume::{Access, VolumeContent, VolumeFile};
use orc_linux::root::Root;
use orc_linux::userns;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

/// The link to the set in force.
const DATA: &str = "..data";
/// The next link, before it is renamed over the old one.
const NEXT: &str = "..data_tmp";
/// The most files of one volume, and the most bytes of all of them.
const MAX_FILES: usize = 10_000;
const MAX_BYTES: usize = 64 << 20;

/// Puts content into the directory of a volume.
pub(crate) fn furnish(directory: &Path, content: &VolumeContent) -> Result<()> {
    let files = content.files.as_deref().unwrap_or_default();
    check(&content.directories, files)?;
    let root = Root::open(directory)?;
    let own = root.open_at(".", OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?;
    if let Some(access) = content.access {
        give(own.as_fd(), access)?;
    }
    for path in &content.directories {
        make_directory(&root, own.as_fd(), path)?;
    }
    match content.files {
        Some(_) => replace(&root, own.as_fd(), files),
        None => Ok(()),
    }
}

/// Paths stay in the volume, and no name is one of ours.
fn check(directories: &[String], files: &[VolumeFile]) -> Result<()> {
    for path in directories
        .iter()
        .chain(files.iter().map(|file| &file.path))
    {
        let mut parts = Path::new(path).components().peekable();
        let some = parts.peek().is_some();
        let plain = parts.all(|part| matches!(part, Component::Normal(_)));
        if !some || !plain || path.starts_with("..") || path.contains('\0') {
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

fn give(file: BorrowedFd<'_>, access: Access) -> Result<()> {
    let (uid, gid) = (userns::owner(access.uid), userns::group(access.gid));
    // The owner first: a change of it drops the set-user-id and set-group-id bits.
    rustix::fs::fchown(file, uid, gid)?;
    rustix::fs::fchmod(file, Mode::from_raw_mode(access.mode))?;
    Ok(())
}

/// Makes a directory, and those above it, where they are missing; as the volume itself is.
fn make_directory(root: &Root, own: BorrowedFd<'_>, path: &str) -> Result<()> {
    let stat = rustix::fs::fstat(own)?;
    let access = Access {
        uid: stat.st_uid,
        gid: stat.st_gid,
        mode: stat.st_mode & 0o7777,
    };
    let mut at = PathBuf::new();
    for part in Path::new(path).components() {
        at.push(part);
        if root.open_at(&at, OFlags::PATH, Mode::empty()).is_ok() {
            continue;
        }
        root.create_dir_all(&at, 0o755)?;
        let made = root.open_at(&at, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?;
        give(made.as_fd(), access).context(|| format!("create directory {path} in the volume"))?;
    }
    Ok(())
}

fn replace(root: &Root, own: BorrowedFd<'_>, files: &[VolumeFile]) -> Result<()> {
    let before = match rustix::fs::readlinkat(own, DATA, Vec::new()) {
        Ok(before) => Some(before),
        Err(Errno::NOENT) => None,
        Err(errno) => return Err(errno.into()),
    };
    let set = format!("..{}", Id::random().short());
    root.create_dir_all(&set, 0o755)?;
    for file in files {
        write(root, &set, file).context(|| format!("write {} to the volume", file.path))?;
    }
    root.remove_all(NEXT)?;
    rustix::fs::symlinkat(&set, own, NEXT)?;
    rustix::fs::renameat(own, NEXT, own, DATA)?;
    links(own, files)?;
    for name in names(own)? {
        let old = Some(name.as_slice()) == before.as_ref().map(|before| before.to_bytes());
        let lost = name.starts_with(b"..") && name.len() == set.len() && name != set.as_bytes();
        if old || lost {
            root.remove_all(OsStr::from_bytes(&name))?;
        }
    }
    Ok(())
}

fn write(root: &Root, set: &str, file: &VolumeFile) -> Result<()> {
    let path = Path::new(set).join(&file.path);
    let parent = path.parent().unwrap_or(Path::new(set));
    root.create_dir_all(parent, 0o755)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW;
    let made: OwnedFd = root.open_at(&path, flags, Mode::RUSR | Mode::WUSR)?;
    let mut made = std::fs::File::from(made);
    made.write_all(&file.content.0)?;
    give(made.as_fd(), file.access)
}

/// Makes the links that programs open, and takes away those of files that are gone.
fn links(own: BorrowedFd<'_>, files: &[VolumeFile]) -> Result<()> {
    let first = |file: &VolumeFile| {
        let first = Path::new(&file.path).components().next();
        first.map(|part| part.as_os_str().as_bytes().to_vec())
    };
    let wanted: BTreeSet<Vec<u8>> = files.iter().filter_map(first).collect();
    let target = |name: &[u8]| [DATA.as_bytes(), b"/", name].concat();
    for name in &wanted {
        let name = name.as_slice();
        match rustix::fs::symlinkat(target(name), own, name) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    for name in names(own)? {
        let led = rustix::fs::readlinkat(own, name.as_slice(), Vec::new());
        let ours = led.is_ok_and(|led| led.to_bytes() == target(&name));
        if ours && !wanted.contains(&name) {
            rustix::fs::unlinkat(own, name.as_slice(), rustix::fs::AtFlags::empty())?;
        }
    }
    Ok(())
}

/// What is in the volume.
fn names(own: BorrowedFd<'_>) -> Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in rustix::fs::Dir::read_from(own)? {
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

    fn listed(directory: &Path) -> Vec<String> {
        let names = std::fs::read_dir(directory).unwrap();
        let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.filter(|name| !name.starts_with("..")).collect();
        names.sort();
        names
    }

    #[test]
    fn files_change_together_and_foreign_ones_stay() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        std::fs::write(dir.join("mine"), b"x").unwrap();
        furnish(dir, &files(&[("a", "1"), ("sub/b", "2")])).unwrap();
        let held = std::fs::File::open(dir.join("a")).unwrap();
        assert_eq!(listed(dir), ["a", "mine", "sub"]);
        let stat = std::fs::metadata(dir.join("sub/b")).unwrap();
        assert_eq!(
            (stat.uid(), stat.gid(), stat.mode() & 0o7777),
            (3, 4, 0o440)
        );
        furnish(dir, &files(&[("a", "3")])).unwrap();
        assert_eq!(std::fs::read(dir.join("a")).unwrap(), b"3");
        assert_eq!(listed(dir), ["a", "mine"]);
        assert_eq!(
            held.metadata().unwrap().len(),
            1,
            "who has it open keeps it"
        );
        let hidden = std::fs::read_dir(dir).unwrap().count() - 2;
        assert_eq!(hidden, 2, "the link and one set");
        furnish(dir, &files(&[])).unwrap();
        assert_eq!(listed(dir), ["mine"]);
    }

    #[test]
    fn nothing_is_written_outside() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        std::fs::create_dir(&volume).unwrap();
        for bad in ["", "/etc/x", "../x", "a/../../x", "..data", "."] {
            assert!(furnish(&volume, &files(&[(bad, "1")])).is_err(), "{bad}");
        }
        std::os::unix::fs::symlink("/", volume.join("out")).unwrap();
        let content = VolumeContent {
            directories: vec!["out/made".into()],
            ..VolumeContent::default()
        };
        furnish(&volume, &content).unwrap();
        assert!(volume.join("made").is_dir(), "the volume is its own root");
    }

    #[test]
    fn directories_are_as_the_volume() {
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
        furnish(dir.path(), &content).unwrap();
        furnish(dir.path(), &content).unwrap();
        for path in ["a", "a/b"] {
            let stat = std::fs::metadata(dir.path().join(path)).unwrap();
            assert_eq!((stat.gid(), stat.mode() & 0o7777), (7, 0o2777));
        }
    }
}
