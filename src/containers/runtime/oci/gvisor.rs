//! Prepares the process that will execute gVisor's `runsc`.

use std::os::fd::AsFd;
use std::path::Path;

use orc_base::Result;
use rustix::fs::{FileType, Mode, OFlags, makedev, mknodat, openat};
use rustix::mount::{MountAttrFlags, MountFlags, mount};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout, stderr, stdin, stdout};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::isolation::capability::Set;
use crate::isolation::namespaces;
use crate::process::stdio::is_device;
use crate::rootfs::mount::create_filesystem;

/// Debian's runsc refuses the capabilities from `CAP_PERFMON` on, whose features gVisor does not have.
pub(super) fn capabilities() -> Set {
    Set::from_bits((1 << 38) - 1)
}

/// runsc chowns its stdio, so it gets a device node of its own in place of the host's `/dev/null`.
pub(super) fn use_private_null() -> Result<()> {
    let directory = create_filesystem("tmpfs", &[], MountAttrFlags::empty())?;
    match mknodat(
        &directory,
        "null",
        FileType::CharacterDevice,
        Mode::RUSR | Mode::WUSR,
        makedev(1, 3),
    ) {
        // In a user namespace, runsc cannot chown the host's node either.
        Err(rustix::io::Errno::PERM) => return Ok(()),
        result => result?,
    }
    let null = openat(
        &directory,
        "null",
        OFlags::RDWR | OFlags::CLOEXEC,
        Mode::empty(),
    )?;
    if is_device(stdin())? {
        dup2_stdin(&null)?;
    }
    if is_device(stdout())? {
        dup2_stdout(&null)?;
    }
    if is_device(stderr())? {
        dup2_stderr(&null)?;
    }
    Ok(())
}

/// Debian's runsc takes a network namespace with `net.core.rmem_default` for the host's, and refuses it. Recent
/// kernels show that sysctl in all of them.
///
/// A mount below `/proc/sys/net` affects only one network namespace, so runsc still recognizes the host's. The
/// caller must have its own mount namespace.
pub(super) fn hide_core_sysctls(network: &Path) -> Result<()> {
    let (own, kind) = (
        namespaces::open(Path::new("/proc/self/ns/net"))?,
        Some(LinkNameSpaceType::Network),
    );
    move_into_link_name_space(namespaces::open(network)?.as_fd(), kind)?;
    mount(
        "tmpfs",
        "/proc/sys/net/core",
        "tmpfs",
        MountFlags::RDONLY,
        None,
    )?;
    Ok(move_into_link_name_space(own.as_fd(), kind)?)
}
