//! Starts a process in a container's user namespace.
//!
//! The process joins the namespace last. Until then it has the daemon's privileges but the file system IDs of
//! the container's root user, so the files that it creates belong to the container, and it can write through
//! ID-mapped mounts.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use orc_base::{Context, Error, Result};
use orc_linux::userns::{self, IdMaps};
use rustix::io::Errno;

use crate::isolation::namespaces;
use crate::isolation::user::Identity;
use crate::spec::UserNamespace;
use crate::sys::linux;

/// A container's opened user namespace, or `None` if it shares the daemon's.
#[derive(Default)]
pub(crate) struct UserNs<'a>(Option<(&'a UserNamespace, OwnedFd)>);

impl<'a> UserNs<'a> {
    /// Must be called while host paths are still reachable.
    pub(crate) fn open(namespace: Option<&'a UserNamespace>) -> Result<Self> {
        let Some(namespace) = namespace else {
            return Ok(Self(None));
        };
        let file = namespaces::open(&namespace.path).context(|| "open the user namespace")?;
        let userns = Self(Some((namespace, file)));
        userns::set_fs_ids((userns.host_uid(0)?, userns.host_gid(0)?))?;
        Ok(userns)
    }

    fn maps(&self) -> Option<&IdMaps> {
        self.0.as_ref().map(|(namespace, _)| &namespace.maps)
    }

    /// Maps a container UID to the host.
    pub(crate) fn host_uid(&self, uid: u32) -> Result<u32> {
        let outside = self
            .maps()
            .map_or(Some(uid), |maps| maps.uids.to_parent(uid));
        let mapped = outside.filter(|uid| userns::mapped_uid(*uid).is_some());
        mapped.ok_or_else(|| unmapped_error("user", uid))
    }

    /// Maps a container GID to the host.
    pub(crate) fn host_gid(&self, gid: u32) -> Result<u32> {
        let outside = self
            .maps()
            .map_or(Some(gid), |maps| maps.gids.to_parent(gid));
        let mapped = outside.filter(|gid| userns::mapped_gid(*gid).is_some());
        mapped.ok_or_else(|| unmapped_error("group", gid))
    }

    /// Rejects an unmapped user or primary group, and drops unmapped supplementary groups.
    pub(crate) fn check_identity(&self, mut identity: Identity) -> Result<Identity> {
        self.host_uid(identity.uid)
            .and(self.host_gid(identity.gid))?;
        identity.groups.retain(|gid| self.host_gid(*gid).is_ok());
        Ok(identity)
    }

    /// Whether a mount of `source` should be ID-mapped.
    pub(crate) fn is_idmapped(&self, source: &Path) -> bool {
        let mut roots = self.0.iter().flat_map(|(namespace, _)| &namespace.idmapped);
        roots.any(|root| source.starts_with(root))
    }

    /// ID-maps a detached mount. Does nothing without a user namespace.
    pub(crate) fn idmap(&self, mount: BorrowedFd<'_>, recursive: bool) -> Result<(), Errno> {
        match &self.0 {
            Some((_, namespace)) => linux::idmap_mount(mount, namespace.as_fd(), recursive),
            None => Ok(()),
        }
    }

    pub(crate) fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.0.as_ref().map(|(_, file)| file.as_fd())
    }
}

fn unmapped_error(kind: &str, id: u32) -> Error {
    let hint = if userns::current().is_some_and(|maps| maps.uids.count() == 1) {
        ", which has only root: install the package uidmap (shadow-utils on Fedora), and give your user a range in /etc/subuid and /etc/subgid"
    } else {
        ""
    };
    Error::invalid(format!(
        "{kind} {id} is outside the container's user namespace{hint}"
    ))
}
