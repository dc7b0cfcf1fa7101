//! Measures the disk usage of directory trees, as du(1) does.
//!
//! Counts allocated blocks, including those of directories, and each hard-linked file once. The trees are
//! untrusted, so the walk uses directory descriptors and follows no symlinks. Files that disappear during the
//! walk are ignored.

use std::collections::HashSet;
use std::ffi::{CStr, CString};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use orc_base::{Context, Result};

/// The unit of `st_blocks`; see inode(7).
const BLOCK_BYTES: u64 = 512;
/// Maximum number of open directories. Ancestors beyond that are closed and reopened on the way back up.
const MAX_OPEN: usize = 64;

/// The disk usage of a tree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The allocated size of all files and directories.
    pub disk_bytes: u64,
    /// The apparent size of the regular files.
    pub file_bytes: u64,
    /// The number of files, directories and links.
    pub inodes: u64,
}

impl Usage {
    /// Measures the file or tree at the trusted `path`, without crossing filesystems. Returns zero if it does
    /// not exist.
    pub fn measure(path: &Path) -> Result<Self> {
        Self::measure_except(path, &|_| false)
    }

    /// Like [`Usage::measure`], but excludes entries for which `skip` returns true. It receives each entry's path
    /// components below `path`.
    pub fn measure_except(path: &Path, skip: &dyn Fn(&[&[u8]]) -> bool) -> Result<Self> {
        let count = || -> Result<Self, Errno> {
            let stat = match rustix::fs::lstat(path) {
                Err(Errno::NOENT) => return Ok(Self::default()),
                other => other?,
            };
            let mut counter = Counter {
                usage: Self::default(),
                seen: HashSet::new(),
                device: stat.st_dev,
                skip,
            };
            counter.add(&stat);
            if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
                let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let top = rustix::fs::open(path, flags, Mode::empty())?;
                counter.walk(top)?;
            }
            Ok(counter.usage)
        };
        count().context(|| format!("calculate disk usage of {}", path.display()))
    }
}

struct Counter<'a> {
    usage: Usage,
    /// The device and inode numbers of hard-linked files that were already counted.
    seen: HashSet<(u64, u64)>,
    /// The filesystem being measured.
    device: u64,
    skip: &'a dyn Fn(&[&[u8]]) -> bool,
}

/// A directory on the walk's stack.
struct Level {
    /// Closed while the walk is far below it.
    fd: Option<OwnedFd>,
    /// The device and inode number, to verify the directory when it is reopened.
    identity: (u64, u64),
    name: CString,
    pending: Vec<CString>,
}

impl Counter<'_> {
    fn add(&mut self, stat: &Stat) {
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind != FileType::Directory
            && stat.st_nlink > 1
            && !self.seen.insert((stat.st_dev, stat.st_ino))
        {
            return;
        }
        self.usage.disk_bytes += u64::try_from(stat.st_blocks).unwrap_or(0) * BLOCK_BYTES;
        self.usage.inodes += 1;
        if kind == FileType::RegularFile {
            self.usage.file_bytes += u64::try_from(stat.st_size).unwrap_or(0);
        }
    }

    /// Walks depth-first without recursion. A tree may be deeper than the descriptor limit, so distant
    /// ancestors are closed and later reopened through `..`.
    fn walk(&mut self, top: OwnedFd) -> Result<(), Errno> {
        let mut levels = vec![self.enter(top, CString::default(), &[])?];
        loop {
            let depth = levels.len();
            let Some(level) = levels.last_mut() else {
                return Ok(());
            };
            let Some(fd) = &level.fd else {
                return Ok(());
            };
            let Some(child) = level.pending.pop() else {
                let parent = open(fd.as_fd(), c"..");
                levels.pop();
                if let Some(ancestors) = levels.last_mut() {
                    ancestors.reopen(parent)?;
                }
                continue;
            };
            match open(fd.as_fd(), &child) {
                // The directory was removed or replaced after it was counted.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => continue,
                other => {
                    let next = self.enter(other?, child, &levels)?;
                    levels.push(next);
                }
            }
            if let Some(far) = depth.checked_sub(MAX_OPEN) {
                levels[far].fd = None;
            }
        }
    }

    fn enter(&mut self, fd: OwnedFd, name: CString, ancestors: &[Level]) -> Result<Level, Errno> {
        let mut pending = Vec::new();
        let ancestors = ancestors.iter().skip(1).map(|level| level.name.to_bytes());
        let mut names: Vec<&[u8]> = ancestors.collect();
        // The root has an empty name.
        names.extend(Some(name.to_bytes()).filter(|name| !name.is_empty()));
        for entry in Dir::read_from(&fd)? {
            let entry = entry?;
            let child = entry.file_name();
            if matches!(child.to_bytes(), b"." | b"..") {
                continue;
            }
            let stat = match rustix::fs::statat(&fd, child, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                other => other?,
            };
            let path: Vec<&[u8]> = names.iter().copied().chain([child.to_bytes()]).collect();
            if stat.st_dev != self.device || (self.skip)(&path) {
                continue;
            }
            self.add(&stat);
            if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
                pending.push(child.to_owned());
            }
        }
        let identity = identity(&rustix::fs::fstat(&fd)?);
        Ok(Level {
            fd: Some(fd),
            identity,
            name,
            pending,
        })
    }
}

impl Level {
    /// Reopens the directory if it was closed. If the tree has been moved, it stays closed, which ends the
    /// walk.
    fn reopen(&mut self, parent: Result<OwnedFd, Errno>) -> Result<(), Errno> {
        if self.fd.is_none() {
            let parent = parent?;
            if identity(&rustix::fs::fstat(&parent)?) == self.identity {
                self.fd = Some(parent);
            }
        }
        Ok(())
    }
}

fn identity(stat: &Stat) -> (u64, u64) {
    (stat.st_dev, stat.st_ino)
}

fn open(parent: BorrowedFd<'_>, name: &CStr) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(parent, name, flags, Mode::empty())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::process::Command;

    use super::*;

    fn du(path: &Path) -> u64 {
        let output = Command::new("du").args(["-s", "-B512"]).arg(path).output();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        let blocks: u64 = text.split_whitespace().next().unwrap().parse().unwrap();
        blocks * BLOCK_BYTES
    }

    #[test]
    fn counts_as_du_does() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("tree");
        for n in 0..50 {
            let directory = top.join(format!("d{n}/e"));
            std::fs::create_dir_all(&directory).unwrap();
            std::fs::write(directory.join("f"), vec![b'x'; n * 1000]).unwrap();
        }
        std::fs::hard_link(top.join("d49/e/f"), top.join("again")).unwrap();
        symlink("/etc", top.join("link")).unwrap();
        let sparse = std::fs::File::create(top.join("sparse")).unwrap();
        sparse.set_len(1 << 30).unwrap();
        let usage = Usage::measure(&top).unwrap();
        assert_eq!(usage.disk_bytes, du(&top));
        let files: u64 = (0..50).map(|n| n * 1000).sum();
        assert_eq!(usage.file_bytes, files + (1 << 30));
        assert_eq!(usage.inodes, 1 + 50 * 3 + 2);
        assert_eq!(
            Usage::measure(&top.join("d1/e/f")).unwrap().file_bytes,
            1000
        );
        assert_eq!(Usage::measure(&top.join("none")).unwrap(), Usage::default());
    }

    #[test]
    fn skips_excluded_paths() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a/skip/f", "a/f", "skip/f", "b/c/f"] {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, vec![b'x'; 1000]).unwrap();
        }
        let usage = Usage::measure_except(dir.path(), &|path| match path {
            [first, second] => *first == b"a" && *second == b"skip",
            _ => path.ends_with(&[b"c", b"f"]),
        });
        // The root, a, a/f, skip, skip/f, b and b/c.
        assert_eq!(usage.unwrap().inodes, 7);
    }

    #[test]
    fn counts_trees_deeper_than_any_path() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("tree");
        std::fs::create_dir(&top).unwrap();
        let mut fd = rustix::fs::open(&top, OFlags::PATH, Mode::empty()).unwrap();
        for _ in 0..300 {
            rustix::fs::mkdirat(&fd, "a", Mode::RWXU).unwrap();
            rustix::fs::mkdirat(&fd, "d", Mode::RWXU).unwrap();
            fd = rustix::fs::openat(&fd, "d", OFlags::PATH, Mode::empty()).unwrap();
        }
        assert_eq!(Usage::measure(&top).unwrap().inodes, 601);
        orc_archive::linux::removal::remove_tree(&top).unwrap();
    }
}
