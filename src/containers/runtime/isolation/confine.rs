//! Drops a container process's privileges: capabilities, system calls and user.
//!
//! The kernel dictates the order. Dropping bounding capabilities requires CAP_SETPCAP, and installing a
//! seccomp filter without `no_new_privs` requires CAP_SYS_ADMIN, so both happen before the user is switched.

use orc_base::{Context, Error, Result};
use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::thread::{CapabilitySet, CapabilitySets, Gid, Uid};

use crate::isolation::capability::Set;
use crate::isolation::user::Identity;
use crate::seccomp::Filter;
use crate::spec::{ProcessSpec, Seccomp};
use crate::sys::linux;

/// File mode creation mask of every container process.
const UMASK: u32 = 0o022;

/// Switches to the container's user with at most the requested capabilities. Returns a warning if a requested
/// capability is unavailable on this host.
pub(crate) fn confine(
    process: &ProcessSpec,
    identity: &Identity,
    filter: Option<&Filter>,
) -> Result<Option<Error>> {
    rustix::process::umask(Mode::from_raw_mode(UMASK));
    let capabilities = permitted_subset(process.capabilities)?;
    drop_bounding(capabilities).context(|| "drop capabilities")?;
    rustix::thread::clear_ambient_capability_set().context(|| "clear ambient capabilities")?;
    if let (false, Some(filter)) = (process.no_new_privs, filter) {
        install(filter)?;
    }
    switch_user(identity)?;
    if identity.uid == 0 {
        set_capabilities(capabilities).context(|| "set capabilities")?;
    }
    if process.no_new_privs {
        rustix::thread::set_no_new_privs(true).context(|| "set no_new_privs")?;
        filter.map_or(Ok(()), install)?;
    }
    let missing = process.capabilities.difference(capabilities);
    // `ALL` means all available capabilities, so it never warns.
    let should_warn = process.capabilities != Set::ALL && missing != Set::EMPTY;
    Ok(should_warn.then(|| {
        Error::denied(format!(
            "capabilities {missing:?} are not available on this host: the container runs without them"
        ))
    }))
}

/// The seccomp filter for a process, or `None` if it is unconfined.
pub(crate) fn seccomp_filter(process: &ProcessSpec, default: &Filter) -> Result<Option<Filter>> {
    Ok(match &process.seccomp {
        Seccomp::Default => Some(default.for_capabilities(process.capabilities)),
        Seccomp::Unconfined => None,
        Seccomp::Profile(text) => Some(Filter::from_profile(text, process.capabilities)?),
    })
}

fn install(filter: &Filter) -> Result<()> {
    linux::install_filter(filter.program()).context(|| "load the seccomp filter")
}

/// The subset of `requested` that this process is permitted to have.
fn permitted_subset(requested: Set) -> Result<Set> {
    let current = rustix::thread::capabilities(None).context(|| "read the current capabilities")?;
    Ok(requested.intersection(Set::from_bits(current.permitted.bits())))
}

fn drop_bounding(keep: Set) -> Result<(), Errno> {
    for number in 0..u64::BITS {
        let bit = 1u64 << number;
        if keep.bits() & bit != 0 {
            continue;
        }
        let capability = CapabilitySet::from_bits_retain(bit);
        match rustix::thread::remove_capability_from_bounding_set(capability) {
            // Past the last capability that the kernel knows.
            Err(Errno::INVAL) => break,
            other => other?,
        }
    }
    Ok(())
}

/// Without `PR_SET_KEEPCAPS` a change from root to another user drops all capabilities.
fn switch_user(identity: &Identity) -> Result<()> {
    let groups: Vec<Gid> = identity
        .groups
        .iter()
        .map(|gid| Gid::from_raw(*gid))
        .collect();
    let (uid, gid) = (Uid::from_raw(identity.uid), Gid::from_raw(identity.gid));
    let change = || {
        match rustix::thread::set_thread_groups(&groups) {
            // A user namespace without subordinate IDs forbids `setgroups`.
            Err(Errno::PERM) if orc_linux::userns::in_user_namespace() => {}
            other => other?,
        }
        rustix::thread::set_thread_res_gid(gid, gid, gid)?;
        rustix::thread::set_thread_res_uid(uid, uid, uid)
    };
    change().context(|| format!("switch to user {}:{}", identity.uid, identity.gid))
}

fn set_capabilities(capabilities: Set) -> Result<(), Errno> {
    let set = CapabilitySet::from_bits_retain(capabilities.bits());
    let sets = CapabilitySets {
        effective: set,
        permitted: set,
        inheritable: CapabilitySet::empty(),
    };
    rustix::thread::set_capabilities(None, sets)
}
