//! Drops root privileges, except for the capability to bind low ports.

use std::io;

use orc_base::{Context, Result};
use orc_host::ingress::policies::PROXY_GID;
use rustix::process::{self, DumpableBehavior, Resource};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

const NOBODY_ID: u32 = 65534;

/// Capabilities belong to a thread, so this must run before other threads start.
pub(crate) fn drop_all() -> Result<()> {
    let mut files = process::getrlimit(Resource::Nofile);
    files.current = files.maximum;
    process::setrlimit(Resource::Nofile, files).context(|| "raise the limit of open files")?;
    process::chdir("/")?;

    let kept = thread::capabilities(None)?.permitted & CapabilitySet::NET_BIND_SERVICE;
    if process::geteuid().is_root() {
        set_user_nobody().context(|| format!("change to user {NOBODY_ID}"))?;
    }
    let sets = CapabilitySets {
        effective: kept,
        permitted: kept,
        inheritable: CapabilitySet::empty(),
    };
    thread::set_capabilities(None, sets).context(|| "drop capabilities")?;
    thread::set_no_new_privs(true)?;
    Ok(process::set_dumpable_behavior(
        DumpableBehavior::NotDumpable,
    )?)
}

/// Uses libc, which changes the IDs of all threads.
fn set_user_nobody() -> io::Result<()> {
    let check = |result, tolerated| match io::Error::last_os_error() {
        error if result != 0 && error.raw_os_error() != Some(tolerated) => Err(error),
        _ => Ok(()),
    };
    thread::set_keep_capabilities(true)?;
    // A user namespace may deny `setgroups` (EPERM) and need not map the ID (EINVAL).
    // SAFETY: the list is empty, so the pointer is not read. The other calls take only numbers.
    unsafe {
        check(libc::setgroups(0, std::ptr::null()), libc::EPERM)?;
        check(
            libc::setresgid(PROXY_GID, PROXY_GID, PROXY_GID),
            libc::EINVAL,
        )?;
        check(
            libc::setresuid(NOBODY_ID, NOBODY_ID, NOBODY_ID),
            libc::EINVAL,
        )?;
    }
    Ok(thread::set_keep_capabilities(false)?)
}
