//! Compares two trees that should contain the same layer.
//!
//! Everything visible to a container is compared: names, types, owners, modes, contents, links, devices and
//! extended attributes. Times are compared to the second, except for directories, because a layer need not
//! have an entry for every parent directory. Works on directory descriptors and follows no symlinks.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::Read;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};

use orc_base::{Context, Error, Result};
use orc_linux::overlay::opaque_xattr;

use orc_archive::linux::attributes;
use orc_archive::linux::metadata;

/// Maximum number of differences to report. One is enough to prove corruption.
const MAX_DIFFERENCES: usize = 8;
/// Maximum directory nesting.
const MAX_DEPTH: usize = 250;
const CHUNK_BYTES: usize = 256 << 10;

/// Returns how the tree at `actual` differs from the one at `expected`, one line per file, such as
/// `bin/sh: content differs`. Returns at most a few lines, and none if the trees are equal.
pub(crate) fn diff_trees(expected: &Path, actual: &Path) -> Result<Vec<String>> {
    let top = |path: &Path| {
        rustix::fs::open(path, DIRECTORY, Mode::empty())
            .context(|| format!("open {}", path.display()))
    };
    let pair = Pair {
        expected: top(expected)?,
        actual: top(actual)?,
    };
    let mut comparison = Comparison {
        differences: Vec::new(),
        path: Vec::new(),
        buffers: [vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]],
    };
    let stats = (
        rustix::fs::fstat(&pair.expected)?,
        rustix::fs::fstat(&pair.actual)?,
    );
    if let Some(difference) = metadata_difference(&stats.0, &stats.1) {
        comparison.report(difference);
    }
    comparison.compare_directory(&pair)?;
    Ok(comparison.differences)
}

const DIRECTORY: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);
const FILE: OFlags = OFlags::RDONLY
    .union(OFlags::NOFOLLOW)
    .union(OFlags::NONBLOCK)
    .union(OFlags::CLOEXEC);

/// The same directory in both trees.
struct Pair {
    expected: OwnedFd,
    actual: OwnedFd,
}

struct Comparison {
    differences: Vec<String>,
    /// The path components of the current entry.
    path: Vec<CString>,
    buffers: [Vec<u8>; 2],
}

impl Comparison {
    fn report(&mut self, difference: &str) {
        let names = self.path.iter().map(|name| name.to_bytes().escape_ascii());
        let names: Vec<_> = names.map(|name| name.to_string()).collect();
        let name = match names.is_empty() {
            true => "/".to_owned(),
            false => names.join("/"),
        };
        self.differences.push(format!("{name}: {difference}"));
    }

    fn is_done(&self) -> bool {
        self.differences.len() >= MAX_DIFFERENCES
    }

    /// Exceeding the depth limit is an error, not a difference.
    fn compare_directory(&mut self, pair: &Pair) -> Result<()> {
        if self.path.len() >= MAX_DEPTH {
            return Err(Error::exhausted(format!(
                "directories are nested more than {MAX_DEPTH} levels deep"
            )));
        }
        self.compare_xattrs(pair.expected.as_fd(), pair.actual.as_fd())?;
        let (expected, mut actual) = (entries(&pair.expected)?, entries(&pair.actual)?);
        for (name, stat) in expected {
            if self.is_done() {
                return Ok(());
            }
            self.path.push(name.clone());
            match actual.remove(&name) {
                None => self.report("missing"),
                Some(other) => self.compare_entry(pair, &name, &stat, &other)?,
            }
            self.path.pop();
        }
        for (name, _) in actual {
            self.path.push(name);
            self.report("not part of the layer");
            self.path.pop();
        }
        self.differences.truncate(MAX_DIFFERENCES);
        Ok(())
    }

    fn compare_entry(
        &mut self,
        pair: &Pair,
        name: &CStr,
        expected: &Stat,
        actual: &Stat,
    ) -> Result<()> {
        if let Some(difference) = metadata_difference(expected, actual) {
            self.report(difference);
            return Ok(());
        }
        match FileType::from_raw_mode(expected.st_mode) {
            FileType::Directory => {
                let pair = Pair {
                    expected: open(&pair.expected, name, DIRECTORY)?,
                    actual: open(&pair.actual, name, DIRECTORY)?,
                };
                self.compare_directory(&pair)
            }
            FileType::RegularFile => {
                let expected = open(&pair.expected, name, FILE)?;
                let actual = open(&pair.actual, name, FILE)?;
                self.compare_xattrs(expected.as_fd(), actual.as_fd())?;
                self.compare_contents(expected.into(), actual.into())
            }
            FileType::Symlink => {
                let target = |directory| rustix::fs::readlinkat(directory, name, Vec::new());
                if target(&pair.expected)? != target(&pair.actual)? {
                    self.report("symlink target differs");
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn compare_contents(&mut self, mut expected: File, mut actual: File) -> Result<()> {
        let [expected_buf, actual_buf] = &mut self.buffers;
        let differs = loop {
            let count = expected.read(expected_buf)?;
            match actual.read_exact(&mut actual_buf[..count]) {
                // A read error, or a file that has become shorter.
                Err(_) => break true,
                Ok(()) if expected_buf[..count] != actual_buf[..count] => break true,
                Ok(()) if count == 0 => break false,
                Ok(()) => {}
            }
        };
        if differs {
            self.report("content differs");
        }
        Ok(())
    }

    fn compare_xattrs(&mut self, expected: BorrowedFd<'_>, actual: BorrowedFd<'_>) -> Result<()> {
        if read_xattrs(expected)? != read_xattrs(actual)? {
            self.report("extended attributes differ");
        }
        Ok(())
    }
}

/// Returns the first difference between two files' metadata.
fn metadata_difference(expected: &Stat, actual: &Stat) -> Option<&'static str> {
    let kind = FileType::from_raw_mode(expected.st_mode);
    let differs = |difference, differs: bool| differs.then_some(difference);
    let whiteout = kind == FileType::CharacterDevice && expected.st_rdev == 0;
    differs(
        "file type differs",
        kind != FileType::from_raw_mode(actual.st_mode),
    )
    .or(differs(
        "device number differs",
        expected.st_rdev != actual.st_rdev,
    ))
    .or(differs(
        "owner differs",
        (expected.st_uid, expected.st_gid) != (actual.st_uid, actual.st_gid),
    ))
    .or(differs(
        "mode differs",
        !whiteout && expected.st_mode != actual.st_mode,
    ))
    .or(differs(
        "size differs",
        kind == FileType::RegularFile && expected.st_size != actual.st_size,
    ))
    .or(differs(
        "hard link count differs",
        kind == FileType::RegularFile && expected.st_nlink != actual.st_nlink,
    ))
    .or(differs(
        "modification time differs",
        kind != FileType::Directory && !whiteout && expected.st_mtime != actual.st_mtime,
    ))
}

fn entries(directory: &OwnedFd) -> Result<BTreeMap<CString, Stat>> {
    let mut entries = BTreeMap::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if !matches!(name.to_bytes(), b"." | b"..") {
            let stat = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
            entries.insert(name.to_owned(), stat);
        }
    }
    Ok(entries)
}

fn open(directory: &OwnedFd, name: &CStr, flags: OFlags) -> Result<OwnedFd> {
    Ok(rustix::fs::openat(directory, name, flags, Mode::empty())?)
}

/// The extended attributes that a layer can carry, plus the overlayfs opaque marker.
fn read_xattrs(file: BorrowedFd<'_>) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut attributes = BTreeMap::new();
    for name in metadata::xattr_names(file)? {
        if (attributes::is_allowed_xattr(&name) || name == opaque_xattr().as_bytes())
            && let Some(value) = metadata::xattr(file, &name)?
        {
            attributes.insert(name, value);
        }
    }
    Ok(attributes)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    fn tree() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path();
        fs::create_dir_all(top.join("d/e")).unwrap();
        for (name, text) in [("f", "hello"), ("d/g", "x"), ("d/e/h", "")] {
            fs::write(top.join(name), text).unwrap();
            let file = File::open(top.join(name)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(1_000))
                .unwrap();
        }
        symlink("f", top.join("link")).unwrap();
        let times = rustix::fs::Timestamps {
            last_access: rustix::fs::Timespec::default(),
            last_modification: rustix::fs::Timespec::default(),
        };
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        rustix::fs::utimensat(rustix::fs::CWD, top.join("link"), &times, flags).unwrap();
        dir
    }

    fn check(change: impl FnOnce(&Path), differences: &[&str]) {
        let (expected_dir, actual_dir) = (tree(), tree());
        assert!(
            diff_trees(expected_dir.path(), actual_dir.path())
                .unwrap()
                .is_empty()
        );
        change(actual_dir.path());
        assert_eq!(
            diff_trees(expected_dir.path(), actual_dir.path()).unwrap(),
            differences
        );
    }

    fn rewrite(path: &Path, text: &str) {
        fs::write(path, text).unwrap();
        let file = File::open(path).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_secs(1_000))
            .unwrap();
    }

    #[test]
    fn reports_every_kind_of_difference() {
        check(|_| (), &[]);
        check(
            |top| rewrite(&top.join("f"), "hellp"),
            &["f: content differs"],
        );
        check(|top| rewrite(&top.join("f"), "hell"), &["f: size differs"]);
        check(
            |top| fs::remove_file(top.join("d/g")).unwrap(),
            &["d/g: missing"],
        );
        check(
            |top| fs::write(top.join("d/e/new"), "").unwrap(),
            &["d/e/new: not part of the layer"],
        );
        check(
            |top| {
                let path = top.join("d/e/h");
                fs::set_permissions(path, fs::Permissions::from_mode(0o4755)).unwrap();
            },
            &["d/e/h: mode differs"],
        );
        check(
            |top| {
                fs::remove_file(top.join("link")).unwrap();
                symlink("/etc/passwd", top.join("link")).unwrap();
                let times = rustix::fs::Timestamps {
                    last_access: rustix::fs::Timespec::default(),
                    last_modification: rustix::fs::Timespec::default(),
                };
                let flags = AtFlags::SYMLINK_NOFOLLOW;
                rustix::fs::utimensat(rustix::fs::CWD, top.join("link"), &times, flags).unwrap();
            },
            &["link: symlink target differs"],
        );
        check(
            |top| {
                fs::remove_file(top.join("d/g")).unwrap();
                fs::create_dir(top.join("d/g")).unwrap();
            },
            &["d/g: file type differs"],
        );
        check(
            |top| fs::hard_link(top.join("f"), top.join("d/f")).unwrap(),
            &["d/f: not part of the layer", "f: hard link count differs"],
        );
        check(
            |top| {
                let file = File::open(top.join("f")).unwrap();
                file.set_modified(UNIX_EPOCH).unwrap();
            },
            &["f: modification time differs"],
        );
    }

    #[test]
    fn excessive_depth_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let deep = vec!["d"; 300].join("/");
        for name in ["a", "b"] {
            fs::create_dir_all(dir.path().join(name).join(&deep)).unwrap();
        }
        let result = diff_trees(&dir.path().join("a"), &dir.path().join("b"));
        assert_eq!(result.unwrap_err().kind(), orc_base::Kind::Exhausted);
    }
}
