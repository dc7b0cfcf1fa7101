//! Mount stubs: mount points that are missing from a step's rootfs. They are recorded before the step runs
//! and removed afterwards.
//!
//! The runtime creates a file or directory for each missing mount point. In a container that is part of the
//! writable layer, but it must not appear in a build step's layer. Only stubs that are still empty and
//! unchanged are removed. Removal never follows a symlink (CVE-2024-23652): each component is opened by
//! descriptor with `O_NOFOLLOW`.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use orc_base::{Context, Error, Result};
use orc_linux::overlay::opaque_xattr;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, Timestamps};
use rustix::io::Errno;

/// The maximum number of symlinks followed to resolve one mount point.
const MAX_LINKS: usize = 40;
/// The maximum number of path components of a mount point.
const MAX_DEPTH: usize = 256;

/// The stubs of one step.
#[derive(Debug, Default)]
pub(crate) struct Stubs(Vec<Stub>);

/// A mount point that did not exist before the step.
#[derive(Debug)]
struct Stub {
    /// The leading path components that exist in the image, with their attributes.
    existing: Vec<(OsString, DirAttrs)>,
    /// The remaining components, which the runtime creates.
    created: Vec<OsString>,
}

/// The attributes that distinguish a directory that was only copied up from one that the step changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DirAttrs {
    mode: u32,
    uid: u32,
    gid: u32,
}

impl From<&Stat> for DirAttrs {
    fn from(stat: &Stat) -> Self {
        Self {
            mode: stat.st_mode,
            uid: stat.st_uid,
            gid: stat.st_gid,
        }
    }
}

impl Stubs {
    /// Finds the `targets` that are missing from the overlay of `lowers` (topmost first). The step's upper
    /// directory must be empty.
    pub(crate) fn find<'a>(
        lowers: &[PathBuf],
        targets: impl Iterator<Item = &'a str>,
    ) -> Result<Self> {
        let root = crate::image::layers::open(lowers)?;
        let stubs = targets.map(|target| {
            resolve_stub(root.as_fd(), Path::new(target))
                .context(|| format!("resolve mount point {target}"))
        });
        let stubs: Vec<Stub> = stubs.collect::<Result<_>>()?;
        Ok(Self(
            stubs
                .into_iter()
                .filter(|stub| !stub.created.is_empty())
                .collect(),
        ))
    }

    /// Removes the unchanged stubs from `upper`. All processes of the step must have exited.
    pub(crate) fn remove(&self, upper: &Path) -> Result<()> {
        let upper = rustix::fs::open(upper, DIRECTORY_FLAGS, Mode::empty())
            .context(|| format!("open {}", upper.display()))?;
        // Deepest first, because one stub may contain another.
        let mut stubs: Vec<&Stub> = self.0.iter().collect();
        stubs.sort_by_key(|stub| std::cmp::Reverse(stub.existing.len() + stub.created.len()));
        for stub in stubs {
            stub.remove(&upper)
                .context(|| "remove temporary mount points")?;
        }
        Ok(())
    }
}

const DIRECTORY_FLAGS: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);

impl Stub {
    fn remove(&self, upper: &OwnedFd) -> Result<()> {
        let names = self
            .existing
            .iter()
            .map(|(name, _)| name)
            .chain(&self.created);
        let names: Vec<&OsString> = names.collect();
        // Open each parent directory.
        let mut parents: Vec<OwnedFd> = vec![rustix::io::fcntl_dupfd_cloexec(upper, 0)?];
        for name in &names[..names.len() - 1] {
            match rustix::fs::openat(
                &parents[parents.len() - 1],
                *name,
                DIRECTORY_FLAGS,
                Mode::empty(),
            ) {
                Ok(directory) => parents.push(directory),
                // The step removed or replaced the directory, and that change belongs in the layer.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(()),
                Err(errno) => return Err(errno.into()),
            }
        }
        for (depth, name) in names.iter().enumerate().rev() {
            let parent = parents[depth].as_fd();
            let original = self.existing.get(depth).map(|(_, attrs)| *attrs);
            if !remove_if_unchanged(parent, name, original)? {
                return Ok(());
            }
        }
        Ok(())
    }
}

/// Removes an empty file or directory, preserving the parent's timestamps. A directory from the image
/// (`original` is set) is removed only if it is unchanged. Returns whether the entry is gone.
fn remove_if_unchanged(
    parent: BorrowedFd<'_>,
    name: &OsString,
    original: Option<DirAttrs>,
) -> Result<bool> {
    let stat = match rustix::fs::statat(parent, name.as_os_str(), AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(true),
        other => other?,
    };
    let flags = match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => AtFlags::REMOVEDIR,
        FileType::RegularFile if stat.st_size == 0 && stat.st_nlink == 1 => AtFlags::empty(),
        _ => return Ok(false),
    };
    if let Some(original) = original
        && (DirAttrs::from(&stat) != original || is_opaque(parent, name)?)
    {
        return Ok(false);
    }
    let before = rustix::fs::fstat(parent)?;
    match rustix::fs::unlinkat(parent, name.as_os_str(), flags) {
        Ok(()) => {}
        Err(Errno::NOTEMPTY | Errno::EXIST) => return Ok(false),
        Err(errno) => return Err(errno.into()),
    }
    rustix::fs::futimens(parent, &times(&before))?;
    Ok(true)
}

fn is_opaque(parent: BorrowedFd<'_>, name: &OsString) -> Result<bool> {
    let directory = rustix::fs::openat(parent, name.as_os_str(), DIRECTORY_FLAGS, Mode::empty())?;
    let mut value = [0_u8; 8];
    match rustix::fs::fgetxattr(&directory, opaque_xattr(), &mut value[..]) {
        Ok(_) => Ok(true),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

fn times(stat: &Stat) -> Timestamps {
    #[expect(
        clippy::useless_conversion,
        reason = "the integer types of `stat` differ between architectures"
    )]
    Timestamps {
        last_access: rustix::fs::Timespec {
            tv_sec: stat.st_atime.into(),
            tv_nsec: stat.st_atime_nsec as _,
        },
        last_modification: rustix::fs::Timespec {
            tv_sec: stat.st_mtime.into(),
            tv_nsec: stat.st_mtime_nsec as _,
        },
    }
}

/// Resolves `target` inside the root as the runtime will, and splits it into existing and missing components.
/// Symlinks are followed manually, because the target of a dangling one is created too.
fn resolve_stub(root: BorrowedFd<'_>, target: &Path) -> Result<Stub> {
    let mut pending: VecDeque<OsString> = components(target);
    let mut existing: Vec<(OsString, DirAttrs, OwnedFd)> = Vec::new();
    let mut created: Vec<OsString> = Vec::new();
    let mut links = 0;
    while let Some(name) = pending.pop_front() {
        if existing.len() + created.len() + pending.len() > MAX_DEPTH {
            return Err(Error::invalid(format!(
                "path has more than {MAX_DEPTH} components"
            )));
        }
        if name == ".." {
            if created.pop().is_none() {
                existing.pop();
            }
            continue;
        }
        if !created.is_empty() {
            created.push(name);
            continue;
        }
        let parent = existing.last().map_or(root, |(_, _, fd)| fd.as_fd());
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let found = match rustix::fs::openat(parent, name.as_os_str(), flags, Mode::empty()) {
            Ok(found) => found,
            Err(Errno::NOENT) => {
                created.push(name);
                continue;
            }
            // A parent is a regular file. The runtime reports this error itself.
            Err(Errno::NOTDIR) => break,
            Err(errno) => return Err(errno.into()),
        };
        let stat = rustix::fs::fstat(&found)?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::Symlink {
            existing.push((name, DirAttrs::from(&stat), found));
            continue;
        }
        links += 1;
        if links > MAX_LINKS {
            return Err(Error::invalid("too many levels of symbolic links"));
        }
        use std::os::unix::ffi::OsStrExt;
        let link_target = rustix::fs::readlinkat(&found, "", Vec::new())?;
        let link_target = Path::new(std::ffi::OsStr::from_bytes(link_target.as_bytes()));
        if link_target.is_absolute() {
            existing.clear();
        }
        for name in components(link_target).into_iter().rev() {
            pending.push_front(name);
        }
    }
    Ok(Stub {
        existing: existing
            .into_iter()
            .map(|(name, attrs, _)| (name, attrs))
            .collect(),
        created,
    })
}

fn components(path: &Path) -> VecDeque<OsString> {
    let names = path.components().filter_map(|component| match component {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        Component::RootDir | Component::CurDir | Component::Prefix(_) => None,
    });
    names.collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    struct Fixture {
        dir: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            for name in ["lower/etc", "lower/run", "upper", "outside/etc"] {
                std::fs::create_dir_all(dir.path().join(name)).unwrap();
            }
            std::fs::write(dir.path().join("outside/etc/hosts"), b"").unwrap();
            Self { dir }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.dir.path().join(name)
        }

        fn find(&self, targets: &[&str]) -> Stubs {
            Stubs::find(&[self.path("lower")], targets.iter().copied()).unwrap()
        }

        /// Creates a mount point in the upper directory, as the runtime and overlayfs would.
        fn create_stub(&self, directories: &str, file: Option<&str>) {
            let directory = self.path("upper").join(directories);
            std::fs::create_dir_all(&directory).unwrap();
            if let Some(file) = file {
                std::fs::write(directory.join(file), b"").unwrap();
            }
        }

        fn upper_entries(&self) -> Vec<String> {
            let mut found = Vec::new();
            let mut pending = vec![self.path("upper")];
            while let Some(directory) = pending.pop() {
                for entry in std::fs::read_dir(&directory).unwrap() {
                    let entry = entry.unwrap();
                    let path = entry.path();
                    let relative = path.strip_prefix(self.path("upper")).unwrap();
                    found.push(relative.display().to_string());
                    if entry.file_type().unwrap().is_dir() {
                        pending.push(path);
                    }
                }
            }
            found.sort();
            found
        }
    }

    #[test]
    fn removes_stubs_and_copied_up_parents() {
        let fixture = Fixture::new();
        let stubs = fixture.find(&["/etc/hosts", "/src/deep/er", "/proc"]);
        fixture.create_stub("etc", Some("hosts"));
        fixture.create_stub("src/deep/er", None);
        fixture.create_stub("proc", None);
        stubs.remove(&fixture.path("upper")).unwrap();
        assert_eq!(fixture.upper_entries(), Vec::<String>::new());
        // Removal is idempotent.
        stubs.remove(&fixture.path("upper")).unwrap();
    }

    #[test]
    fn keeps_files_written_by_step() {
        let fixture = Fixture::new();
        let stubs = fixture.find(&["/etc/hosts", "/src/deep", "/cache"]);
        fixture.create_stub("etc", Some("hosts"));
        std::fs::write(fixture.path("upper/etc/passwd"), b"x").unwrap();
        fixture.create_stub("src/deep", Some("result"));
        fixture.create_stub("", Some("cache"));
        std::fs::write(fixture.path("upper/cache"), b"written").unwrap();
        stubs.remove(&fixture.path("upper")).unwrap();
        assert_eq!(
            fixture.upper_entries(),
            [
                "cache",
                "etc",
                "etc/passwd",
                "src",
                "src/deep",
                "src/deep/result"
            ]
        );
    }

    #[test]
    fn keeps_modified_directory() {
        use std::os::unix::fs::PermissionsExt;
        let fixture = Fixture::new();
        let stubs = fixture.find(&["/etc/hosts"]);
        fixture.create_stub("etc", Some("hosts"));
        let mode = std::fs::Permissions::from_mode(0o700);
        std::fs::set_permissions(fixture.path("upper/etc"), mode).unwrap();
        stubs.remove(&fixture.path("upper")).unwrap();
        assert_eq!(fixture.upper_entries(), ["etc"]);
    }

    #[test]
    fn existing_path_is_not_a_stub() {
        let fixture = Fixture::new();
        std::fs::write(fixture.path("lower/etc/hosts"), b"").unwrap();
        let stubs = fixture.find(&["/etc/hosts", "/run"]);
        fixture.create_stub("etc", Some("hosts"));
        stubs.remove(&fixture.path("upper")).unwrap();
        assert_eq!(fixture.upper_entries(), ["etc", "etc/hosts"]);
    }

    /// CVE-2024-23652: the step replaced a stub with a symlink.
    #[test]
    fn removal_does_not_follow_symlinks() {
        let fixture = Fixture::new();
        let stubs = fixture.find(&["/etc/hosts", "/src/hosts"]);
        symlink(fixture.path("outside/etc"), fixture.path("upper/etc")).unwrap();
        fixture.create_stub("src", None);
        symlink(
            fixture.path("outside/etc/hosts"),
            fixture.path("upper/src/hosts"),
        )
        .unwrap();
        stubs.remove(&fixture.path("upper")).unwrap();
        assert!(fixture.path("outside/etc/hosts").exists());
        assert_eq!(fixture.upper_entries(), ["etc", "src", "src/hosts"]);
    }

    #[test]
    fn resolves_dangling_symlinks() {
        let fixture = Fixture::new();
        symlink(
            "../run/resolve/stub.conf",
            fixture.path("lower/etc/resolv.conf"),
        )
        .unwrap();
        symlink("/../../outside/x", fixture.path("lower/etc/away")).unwrap();
        let stubs = fixture.find(&["/etc/resolv.conf", "/etc/away"]);
        fixture.create_stub("run/resolve", Some("stub.conf"));
        fixture.create_stub("outside", Some("x"));
        stubs.remove(&fixture.path("upper")).unwrap();
        assert_eq!(fixture.upper_entries(), Vec::<String>::new());
        symlink("loop", fixture.path("lower/loop")).unwrap();
        assert!(Stubs::find(&[fixture.path("lower")], ["/loop/x"].into_iter()).is_err());
    }
}
