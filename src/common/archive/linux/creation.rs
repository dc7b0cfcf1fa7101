//! Predicts the owner and mode of a newly created file, to skip needless chown and chmod calls.
//!
//! The kernel assigns the owner and group, and masks the requested mode with the umask or a default ACL. If
//! the result already matches the entry, two of six system calls are saved for each of the small files that
//! make up most images. The defaults are probed once per layer, in its target directory.

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{Mode, OFlags};

use orc_base::Result;

use crate::entry::Entry;

const PERMISSIONS: u32 = 0o777;
const SETGID: u32 = 0o2000;

/// The attributes that the kernel gives a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CreationDefaults {
    uid: u32,
    gid: u32,
    /// The permission bits that survive the umask or default ACL.
    allowed_mode: u32,
}

/// The attributes that must still be set after a file is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fixups {
    pub(crate) owner: bool,
    pub(crate) mode: bool,
}

impl Fixups {
    /// For files that already existed, or whose initial attributes are unknown.
    pub(crate) const ALL: Self = Self {
        owner: true,
        mode: true,
    };
    pub(crate) const NONE: Self = Self {
        owner: false,
        mode: false,
    };
}

impl CreationDefaults {
    /// Creates an `O_TMPFILE` file in `directory` and inspects it. If the file system does not support that,
    /// the result matches no entry, so every attribute is set explicitly.
    pub(crate) fn probe(directory: impl AsFd) -> Self {
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let all = Mode::from_raw_mode(PERMISSIONS);
        let unknown = Self {
            uid: u32::MAX,
            gid: u32::MAX,
            allowed_mode: 0,
        };
        let Ok(file) = rustix::fs::openat(directory, ".", flags, all) else {
            return unknown;
        };
        rustix::fs::fstat(&file).map_or(unknown, |stat| Self {
            uid: stat.st_uid,
            gid: stat.st_gid,
            allowed_mode: stat.st_mode & PERMISSIONS,
        })
    }

    /// Whether the probed defaults hold in `directory`. A setgid directory passes its group on to new files,
    /// and the setgid bit to subdirectories (inode(7)).
    pub(crate) fn applies_in(&self, directory: &OwnedFd) -> Result<bool> {
        let stat = rustix::fs::fstat(directory)?;
        Ok(stat.st_gid == self.gid && stat.st_mode & SETGID == 0)
    }

    /// Returns the mode to create the file with, and the remaining fixups. `has_defaults` is the result of
    /// [`CreationDefaults::applies_in`] for its directory.
    pub(crate) fn plan(&self, entry: &Entry, has_defaults: bool) -> (Mode, Fixups) {
        let fixups = Fixups {
            owner: !has_defaults || (entry.uid, entry.gid) != (self.uid, self.gid),
            mode: !has_defaults || entry.mode & !self.allowed_mode != 0,
        };
        let mode = match fixups.mode {
            // Keep the file private until its real mode is set.
            true => 0o600,
            false => entry.mode,
        };
        (Mode::from_raw_mode(mode), fixups)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, chown};

    use orc_base::Time;

    use super::*;
    use crate::entry::EntryKind;

    fn entry(mode: u32, uid: u32, gid: u32) -> Entry {
        Entry {
            name: b"f".to_vec(),
            kind: EntryKind::Directory,
            mode,
            uid,
            gid,
            mtime: Time::EPOCH,
            xattrs: Vec::new(),
        }
    }

    #[test]
    fn plans_only_necessary_fixups() {
        let defaults = CreationDefaults {
            uid: 0,
            gid: 0,
            allowed_mode: 0o755,
        };
        for (mode, owner, has_defaults, expected) in [
            (0o644, (0, 0), true, (0o644, false, false)),
            (0o555, (0, 0), true, (0o555, false, false)),
            (0o664, (0, 0), true, (0o600, false, true)),
            (0o4755, (0, 0), true, (0o600, false, true)),
            (0o1755, (0, 0), true, (0o600, false, true)),
            (0o644, (1, 0), true, (0o644, true, false)),
            (0o644, (0, 1), true, (0o644, true, false)),
            (0o644, (0, 0), false, (0o600, true, true)),
        ] {
            let (create_mode, fixups) = defaults.plan(&entry(mode, owner.0, owner.1), has_defaults);
            let got = (create_mode.as_raw_mode(), fixups.owner, fixups.mode);
            assert_eq!(got, expected, "{mode:o} {owner:?} {has_defaults}");
        }
    }

    #[test]
    fn probe_predicts_new_files() {
        let dir = tempfile::tempdir().unwrap();
        let open = || std::fs::File::open(dir.path()).unwrap();
        let defaults = CreationDefaults::probe(open());
        let (mode, fixups) = defaults.plan(&entry(0o555, defaults.uid, defaults.gid), true);
        assert_eq!(fixups, Fixups::NONE);
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY;
        let file = rustix::fs::openat(open(), "f", flags, mode).unwrap();
        let stat = rustix::fs::fstat(&file).unwrap();
        assert_eq!(stat.st_mode & 0o7777, 0o555);
        assert_eq!((stat.st_uid, stat.st_gid), (defaults.uid, defaults.gid));
        assert!(defaults.applies_in(&open().into()).unwrap());
        let metadata = dir.path().metadata().unwrap();
        chown(dir.path(), None, Some(metadata.gid() + 1)).unwrap();
        assert!(!defaults.applies_in(&open().into()).unwrap());
    }
}
