//! Gives a volume's files to a pod's `fsGroup`, with the kubelet's permissions.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::path::Path;

use orc_archive::linux::walk::{Visitor, WalkAction, WalkEntry, walk};
use orc_base::Result;
use orc_host::volume::csi::GroupChange;
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags};
use rustix::io::Errno;

const FILE_BITS: u32 = 0o660;
const DIRECTORY_BITS: u32 = 0o2770;

pub(crate) fn apply(directory: &Path, gid: u32, policy: GroupChange) -> Result<()> {
    let root = std::fs::File::open(directory)?;
    let stat = rustix::fs::fstat(&root)?;
    let root_matches = stat.st_gid == gid && stat.st_mode & DIRECTORY_BITS == DIRECTORY_BITS;
    if policy == GroupChange::Never || policy == GroupChange::OnRootMismatch && root_matches {
        return Ok(());
    }
    walk(root.as_fd(), &mut Group(gid))?;
    // The root comes last, so that `OnRootMismatch` repeats an interrupted change.
    Group(gid).change(root.as_fd())
}

struct Group(u32);

impl Group {
    fn change(&self, file: BorrowedFd<'_>) -> Result<()> {
        let stat = rustix::fs::fstat(file)?;
        let bits = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Symlink => 0,
            FileType::Directory => DIRECTORY_BITS,
            _ => FILE_BITS,
        };
        if stat.st_gid == self.0 && stat.st_mode & bits == bits {
            return Ok(());
        }
        let mut changed = rustix::fs::chownat(
            file,
            c"",
            None,
            Some(Gid::from_raw(self.0)),
            AtFlags::EMPTY_PATH,
        );
        if bits != 0 {
            // fchmod(2) rejects `O_PATH`, and a name could have become a symlink.
            changed = changed.and(rustix::fs::chmod(
                format!("/proc/self/fd/{}", file.as_raw_fd()),
                Mode::from_raw_mode(stat.st_mode | bits),
            ));
        }
        match changed {
            // As with the kubelet, a root-squashed export or a file system without owners is still usable.
            // `EINVAL` means that a rootless daemon has no mapping for the group.
            Err(Errno::INVAL | Errno::PERM | Errno::ROFS | Errno::NOTSUP | Errno::NOSYS) => Ok(()),
            other => Ok(other?),
        }
    }
}

impl Visitor for Group {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match rustix::fs::openat(entry.parent, entry.name, flags, Mode::empty()) {
            Err(Errno::NOENT) => {}
            file => self.change(file?.as_fd())?,
        }
        Ok(WalkAction::Enter)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn follows_the_policy_and_no_symlink() {
        let temporary = tempfile::tempdir().unwrap();
        let path = |name: &str| temporary.path().join(name);
        let write = |name| {
            std::fs::write(path(name), "").unwrap();
            rustix::fs::chmod(path(name), Mode::RUSR).unwrap();
        };
        let access = |name| {
            path(name)
                .metadata()
                .map(|file| (file.gid(), file.mode() & 0o7777))
                .unwrap()
        };
        orc_base::fs::create_dir_all(&path("volume/sub"), 0o700).unwrap();
        write("outside");
        write("volume/sub/old");
        symlink("../outside", path("volume/link")).unwrap();
        let run = |policy| apply(&path("volume"), 7, policy).unwrap();

        run(GroupChange::Never);
        assert_eq!(access("volume/sub/old"), (0, 0o400));
        run(GroupChange::OnRootMismatch);
        assert_eq!(
            ["volume/sub", "volume/sub/old", "outside"].map(access),
            [(7, 0o2770), (7, 0o660), (0, 0o400)]
        );
        write("volume/new");
        run(GroupChange::OnRootMismatch);
        assert_eq!(access("volume/new"), (7, 0o400));
        run(GroupChange::Always);
        assert_eq!(access("volume/new"), (7, 0o660));
    }
}
