//! Mount sources that are not host paths: image layers, in-memory copies of small files, and directories of
//! other containers.
//!
//! The first two are briefly attached to a private directory in the container's mount namespace, because
//! before Linux 6.15 open_tree(2) can clone only attached mounts. The clone keeps the file system alive until
//! the container exits, so there is nothing to clean up.

use std::io::{Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use rustix::fs::{CWD, FileType, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;
use rustix::mount::{
    FsOpenFlags, MoveMountFlags, UnmountFlags, fsconfig_set_flag, fsopen, move_mount, unmount,
};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::isolation::namespaces;
use crate::isolation::user_namespace::UserNs;
use crate::rootfs::mount::{NODEV, NOSUID, RDONLY, clone_mount, create_mount, set_attributes};
use crate::rootfs::{FileCopy, overlay};
use crate::sys::linux::SingleThreaded;

/// The same as Docker's size limit for configs.
const MAX_COPY_BYTES: u64 = 1 << 20;
/// The limit for all copies of one container.
const MAX_TOTAL_COPY_BYTES: u64 = 64 << 20;

/// Returns a detached mount of the layers (topmost first), or of `subpath` in them. Symlinks resolve inside
/// the image. `scratch_dir` is used as a temporary mount point.
pub(super) fn open_layers(
    lowers: &[PathBuf],
    subpath: Option<&str>,
    scratch_dir: &Path,
) -> Result<OwnedFd> {
    let (root, stacked) = match lowers {
        [] => return Err(Error::internal("image has no layers")),
        [only] => (Root::open(only)?, false),
        lowers => (
            Root::from_fd(overlay::mount_readonly(lowers, scratch_dir)?),
            true,
        ),
    };
    let mount = clone_subpath(&root, subpath);
    drop(root);
    if stacked {
        unmount(scratch_dir, UnmountFlags::DETACH).context(|| "unmount the image layers")?;
    }
    mount
}

fn clone_subpath(root: &Root, subpath: Option<&str>) -> Result<OwnedFd> {
    let node = match subpath.filter(|path| !path.is_empty()) {
        Some(path) => root
            .open_at(path, OFlags::PATH, Mode::empty())
            .context(|| format!("open {path} in the image"))?,
        None => root.open_at(".", OFlags::PATH, Mode::empty())?,
    };
    let copy = clone_mount(node.as_fd(), false)?;
    set_attributes(copy.as_fd(), RDONLY | NODEV, false)?;
    Ok(copy)
}

/// Returns a detached mount of `path` and its submounts in another mount namespace. open_tree(2) cannot clone
/// across namespaces, so this process joins that namespace briefly. `path` is resolved strictly inside its
/// root.
pub(super) fn open_from_namespace(
    _single_threaded: &SingleThreaded,
    namespace: &Path,
    path: &str,
) -> Result<OwnedFd> {
    let original = namespaces::open(Path::new("/proc/self/ns/mnt"))
        .context(|| "open the current mount namespace")?;
    let root = Root::open(Path::new("/"))?;
    let other = namespaces::open(namespace)?;
    move_into_link_name_space(other.as_fd(), Some(LinkNameSpaceType::Mount))
        .context(|| format!("join the mount namespace at {}", namespace.display()))?;
    let mount = clone_path(path);
    move_into_link_name_space(original.as_fd(), Some(LinkNameSpaceType::Mount))
        .context(|| "return to the original mount namespace")?;
    // setns(2) moves to the namespace's root, which may differ from this process's original root.
    rustix::process::fchdir(&root)?;
    rustix::process::chroot(".")?;
    mount
}

fn clone_path(path: &str) -> Result<OwnedFd> {
    let node = Root::open(Path::new("/"))?.open_at(path, OFlags::PATH, Mode::empty())?;
    clone_mount(node.as_fd(), true)
}

/// Copies files to a tmpfs and returns a detached mount of each, by number. Since Linux 6.4 the copies are
/// never swapped out.
pub(super) fn copy_files(
    files: &[FileCopy],
    scratch_dir: &Path,
    owner: &MountOwner<'_>,
) -> Result<Vec<(usize, OwnedFd)>> {
    let tmpfs = create_tmpfs(owner)?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    move_mount(&tmpfs, c"", CWD, scratch_dir, flags)
        .context(|| "mount the tmpfs for secrets and configs")?;
    let tmpfs = Root::from_fd(tmpfs);
    let copied = files
        .iter()
        .map(|file| Ok((file.number, copy(&tmpfs, file, owner.userns)?)))
        .collect();
    drop(tmpfs);
    unmount(scratch_dir, UnmountFlags::DETACH)
        .context(|| "unmount the tmpfs for secrets and configs")?;
    copied
}

/// Returns a separate detached mount for each of the files in `mount`.
pub(super) fn clone_files(
    mount: &OwnedFd,
    paths: &[&str],
    scratch_dir: &Path,
) -> Result<Vec<OwnedFd>> {
    move_mount(
        mount,
        c"",
        CWD,
        scratch_dir,
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
    )?;
    let open = |path: &&str| {
        let name = path.rsplit('/').next().unwrap_or_default();
        let file = rustix::fs::openat(mount, name, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        clone_mount(file.as_fd(), false)
    };
    let files = paths.iter().map(open).collect();
    unmount(scratch_dir, UnmountFlags::DETACH)?;
    files
}

/// The user namespace and SELinux label of the file systems created for a container.
#[derive(Clone, Copy)]
pub(crate) struct MountOwner<'a> {
    pub(crate) userns: &'a UserNs<'a>,
    /// An SELinux context.
    pub(crate) label: Option<&'a str>,
}

impl MountOwner<'_> {
    /// Appends the SELinux label to the given mount options.
    pub(super) fn options<'k>(
        &self,
        base: impl IntoIterator<Item = (&'k str, String)>,
    ) -> Vec<(&'k str, String)> {
        let label = self.label.map(|label| ("context", label.to_owned()));
        base.into_iter().chain(label).collect()
    }
}

fn create_tmpfs(owner: &MountOwner<'_>) -> Result<OwnedFd> {
    let context = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    match fsconfig_set_flag(&context, "noswap") {
        // Older kernels do not support `noswap`.
        Ok(()) | Err(Errno::INVAL) => {}
        Err(errno) => return Err(errno).context(|| "set noswap"),
    }
    let options = owner.options([
        ("mode", "700".into()),
        ("size", MAX_TOTAL_COPY_BYTES.to_string()),
    ]);
    create_mount(&context, &options, NOSUID | NODEV)
}

fn copy(tmpfs: &Root, file: &FileCopy, userns: &UserNs<'_>) -> Result<OwnedFd> {
    let bytes = read(&file.source).context(|| format!("read {}", file.source.display()))?;
    let name = file.number.to_string();
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let target = tmpfs.open_at(&name, flags, Mode::RUSR | Mode::WUSR)?;
    let mut target = std::fs::File::from(target);
    target.write_all(&bytes)?;
    let (uid, gid) = (
        Uid::from_raw_unchecked(userns.host_uid(file.uid)?),
        Gid::from_raw_unchecked(userns.host_gid(file.gid)?),
    );
    rustix::fs::fchown(&target, Some(uid), Some(gid))?;
    // chmod after chown, which clears the setuid and setgid bits.
    rustix::fs::fchmod(&target, Mode::from_raw_mode(file.mode & 0o7777))?;
    drop(target);
    let node = tmpfs.open_at(&name, OFlags::PATH | OFlags::NOFOLLOW, Mode::empty())?;
    let copy = clone_mount(node.as_fd(), false)?;
    // Not `noexec`: a config may be a script.
    set_attributes(copy.as_fd(), RDONLY | NOSUID | NODEV, false)?;
    Ok(copy)
}

/// Reads a regular host file. Reading a FIFO or a device could block.
fn read(path: &Path) -> Result<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = rustix::fs::open(path, flags, Mode::empty())?;
    if FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode) != FileType::RegularFile {
        return Err(Error::invalid("not a regular file"));
    }
    let mut bytes = Vec::new();
    std::fs::File::from(file)
        .take(MAX_COPY_BYTES + 1)
        .read_to_end(&mut bytes)?;
    match bytes.len() as u64 <= MAX_COPY_BYTES {
        true => Ok(bytes),
        false => Err(Error::exhausted(format!(
            "file exceeds the {} KiB limit for copying to tmpfs: mount it instead",
            MAX_COPY_BYTES >> 10
        ))),
    }
}
