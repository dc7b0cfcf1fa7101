//! Resolves mount points inside a container's root, creating them if they are missing.
//!
//! Every lookup goes through [`Root`], so symlinks in the image cannot escape it. Dangling symlinks, which
//! `/etc/resolv.conf` often is, are followed manually one at a time, resolving each target inside the root.

use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Kind, Result};
use orc_linux::root::{Root, clean};
use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

/// Maximum number of dangling symlinks to follow for one mount point.
const MAX_LINKS: usize = 16;
/// Maximum number of components in a mount point that is created.
const MAX_DEPTH: usize = 256;
/// The files in `/proc` that may be mounted over: those that lxcfs serves.
const PROC_MOUNT_ALLOWLIST: [&str; 9] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/net/dev",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/uptime",
];
/// `PROC_SUPER_MAGIC` (statfs(2)).
pub(crate) const PROC_MAGIC: u32 = 0x9fa0;

/// Whether a mount source or mount point is a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKind {
    Directory,
    File,
}

/// Opens the mount point at `path`, creating it as `kind` if it is missing.
pub(crate) fn ensure_mount_point(root: &Root, path: &Path, kind: FileKind) -> Result<OwnedFd> {
    let mount_point = ensure_within(root, path, kind, MAX_LINKS)?;
    if self::file_kind(&mount_point)? != kind {
        return Err(Error::invalid(match kind {
            FileKind::Directory => "cannot mount a directory onto a file",
            FileKind::File => "cannot mount a file onto a directory",
        }));
    }
    let covers_proc = fs_magic(&mount_point)? == PROC_MAGIC;
    if covers_proc
        && !PROC_MOUNT_ALLOWLIST
            .iter()
            .any(|file| Path::new(file) == path)
    {
        return Err(Error::invalid("cannot mount inside /proc"));
    }
    Ok(mount_point)
}

/// Opens or creates the top-level directory `name` for a kernel file system. It must not be a symlink, or the
/// image could control what `/proc` refers to.
pub(super) fn ensure_top_level_dir(root: &Root, name: &str) -> Result<OwnedFd> {
    match rustix::fs::mkdirat(root, name, Mode::from_raw_mode(0o755)) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(errno) => return Err(errno.into()),
    }
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat(root, name, flags, Mode::empty()) {
        Err(Errno::NOTDIR | Errno::LOOP) => Err(Error::invalid(format!(
            "/{name} in the image must be a directory, not a symlink or a file"
        ))),
        other => Ok(other?),
    }
}

pub(super) fn file_kind(file: impl AsFd) -> Result<FileKind> {
    let stat = rustix::fs::fstat(file)?;
    Ok(match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => FileKind::Directory,
        _ => FileKind::File,
    })
}

/// The magic number of the file system that an open file is on.
#[expect(
    clippy::cast_possible_truncation,
    reason = "magic numbers have 32 bits; the field is wider and signed on some architectures"
)]
pub(crate) fn fs_magic(file: impl AsFd) -> Result<u32> {
    Ok(rustix::fs::fstatfs(file)?.f_type as u32)
}

fn ensure_within(root: &Root, path: &Path, kind: FileKind, links_left: usize) -> Result<OwnedFd> {
    match root.open_at(path, OFlags::PATH, Mode::empty()) {
        Err(error) if error.kind() == Kind::NotFound => {}
        other => return other,
    }
    if path.components().count() > MAX_DEPTH {
        return Err(Error::invalid(format!(
            "path has more than {MAX_DEPTH} components"
        )));
    }
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(Error::invalid("path has no file name"));
    };
    let directory = ensure_within(root, parent, FileKind::Directory, links_left)?;
    match rustix::fs::readlinkat(&directory, name, Vec::new()) {
        Ok(_) if links_left == 0 => {
            return Err(Error::invalid("too many levels of symbolic links"));
        }
        Ok(target) => {
            use std::os::unix::ffi::OsStrExt;
            let target = Path::new(std::ffi::OsStr::from_bytes(target.as_bytes()));
            let next = link_target(parent, target);
            return ensure_within(root, &next, kind, links_left - 1);
        }
        Err(Errno::INVAL | Errno::NOENT) => {}
        Err(errno) => return Err(errno).context(|| path.display().to_string()),
    }
    create(&directory, name, kind).context(|| format!("create {}", path.display()))?;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(&directory, name, flags, Mode::empty())
        .context(|| path.display().to_string())
}

fn create(directory: &OwnedFd, name: &std::ffi::OsStr, kind: FileKind) -> Result<(), Errno> {
    let result = match kind {
        FileKind::Directory => rustix::fs::mkdirat(directory, name, Mode::from_raw_mode(0o755)),
        FileKind::File => {
            let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::NOFOLLOW;
            let flags = flags | OFlags::CLOEXEC;
            rustix::fs::openat(directory, name, flags, Mode::from_raw_mode(0o644)).map(drop)
        }
    };
    match result {
        // Created concurrently; the caller opens and checks it next.
        Err(Errno::EXIST) => Ok(()),
        other => other,
    }
}

/// The target of a symlink in `parent`, with `..` resolved lexically. The result is then resolved inside the
/// root.
fn link_target(parent: &Path, target: &Path) -> PathBuf {
    let joined = parent.join(target);
    let text = joined.to_string_lossy();
    clean(&text)
}

/// Whether an open file is the character device `major:minor`.
pub(super) fn is_char_device(file: impl AsFd, major: u32, minor: u32) -> Result<bool> {
    let stat = rustix::fs::statx(file, c"", AtFlags::EMPTY_PATH, rustix::fs::StatxFlags::TYPE)?;
    let kind = FileType::from_raw_mode(stat.stx_mode.into());
    Ok(kind == FileType::CharacterDevice
        && (stat.stx_rdev_major, stat.stx_rdev_minor) == (major, minor))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn fixture() -> (tempfile::TempDir, Root, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let inside = dir.path().join("root");
        std::fs::create_dir_all(&inside).unwrap();
        std::fs::create_dir_all(dir.path().join("outside")).unwrap();
        let root = Root::open(&inside).unwrap();
        (dir, root, inside)
    }

    fn outside_is_empty(dir: &tempfile::TempDir) -> bool {
        let outside = dir.path().join("outside");
        std::fs::read_dir(outside).unwrap().next().is_none()
    }

    #[test]
    fn creates_missing_mount_points() {
        let (_dir, root, inside) = fixture();
        ensure_mount_point(&root, Path::new("/a/b/c"), FileKind::Directory).unwrap();
        ensure_mount_point(&root, Path::new("/etc/hosts"), FileKind::File).unwrap();
        ensure_mount_point(&root, Path::new("/etc/hosts"), FileKind::File).unwrap();
        assert!(inside.join("a/b/c").is_dir() && inside.join("etc/hosts").is_file());
        assert!(ensure_mount_point(&root, Path::new("/etc/hosts"), FileKind::Directory).is_err());
        assert!(ensure_mount_point(&root, Path::new("/a"), FileKind::File).is_err());
        assert!(ensure_mount_point(&root, Path::new("/etc/hosts/x"), FileKind::File).is_err());
    }

    #[test]
    fn dangling_symlinks_resolve_inside_root() {
        let (dir, root, inside) = fixture();
        std::fs::create_dir(inside.join("etc")).unwrap();
        symlink("../run/resolve/stub.conf", inside.join("etc/resolv.conf")).unwrap();
        symlink("/../../../outside/file", inside.join("etc/trap")).unwrap();
        symlink(dir.path().join("outside"), inside.join("etc/away")).unwrap();
        ensure_mount_point(&root, Path::new("/etc/resolv.conf"), FileKind::File).unwrap();
        assert!(inside.join("run/resolve/stub.conf").is_file());
        ensure_mount_point(&root, Path::new("/etc/trap"), FileKind::File).unwrap();
        assert!(inside.join("outside/file").is_file());
        ensure_mount_point(&root, Path::new("/etc/away/x"), FileKind::Directory).unwrap();
        assert!(outside_is_empty(&dir));
    }

    #[test]
    fn rejects_symlink_loops_and_deep_paths() {
        let (_dir, root, inside) = fixture();
        symlink("b", inside.join("a")).unwrap();
        symlink("a", inside.join("b")).unwrap();
        symlink("grow/x", inside.join("grow")).unwrap();
        for path in ["/a", "/a/x", "/grow", "/grow/y"] {
            assert!(
                ensure_mount_point(&root, Path::new(path), FileKind::File).is_err(),
                "{path}"
            );
        }
        let deep = "/d".repeat(1000);
        assert!(ensure_mount_point(&root, Path::new(&deep), FileKind::Directory).is_err());
    }

    /// A symlink at `/proc` would let the image redirect writes to procfs (CVE-2019-19921).
    #[test]
    fn top_level_dirs_must_not_be_symlinks() {
        let (dir, root, inside) = fixture();
        ensure_top_level_dir(&root, "proc").unwrap();
        ensure_top_level_dir(&root, "proc").unwrap();
        for (name, target) in [
            ("sys", dir.path().join("outside")),
            ("dev", "proc".into()),
            ("x", "../outside".into()),
        ] {
            symlink(target, inside.join(name)).unwrap();
            assert_eq!(
                ensure_top_level_dir(&root, name).unwrap_err().kind(),
                Kind::Invalid
            );
        }
        std::fs::write(inside.join("file"), b"").unwrap();
        assert!(ensure_top_level_dir(&root, "file").is_err());
        assert!(outside_is_empty(&dir));
    }

    #[test]
    fn rejects_mounts_inside_proc() {
        let root = Root::open(Path::new("/")).unwrap();
        for (path, kind) in [
            ("/proc", FileKind::Directory),
            ("/proc/version", FileKind::File),
        ] {
            let error = ensure_mount_point(&root, Path::new(path), kind).unwrap_err();
            assert!(error.to_string().contains("inside /proc"), "{error}");
        }
        ensure_mount_point(&root, Path::new("/proc/meminfo"), FileKind::File).unwrap();
    }

    #[test]
    fn targets_are_normalized_lexically() {
        for (path, cleaned) in [
            ("/a/./b//c/", "/a/b/c"),
            ("/../../etc", "/etc"),
            ("/a/../..", "/"),
        ] {
            assert_eq!(clean(path), Path::new(cleaned));
        }
    }

    #[test]
    fn devices_are_recognised() {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let null = rustix::fs::open("/dev/null", flags, Mode::empty()).unwrap();
        assert!(is_char_device(&null, 1, 3).unwrap());
        assert!(!is_char_device(&null, 1, 5).unwrap());
        let file = tempfile::tempfile().unwrap();
        assert!(!is_char_device(&file, 0, 0).unwrap());
    }
}
