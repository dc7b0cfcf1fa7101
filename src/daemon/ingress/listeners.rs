//! Finds the ports on which a container listens, also in a network namespace that it shares.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::Result;
use orc_ingress::ListenerQuery;
use orc_net::kernel::listeners::Listeners;

/// How many descriptors of a container's processes are read.
const MAX_DESCRIPTORS: usize = 100_000;

/// See [`orc_ingress::HostSystem::listeners`].
pub(super) fn query(namespace: &Path, guest: Option<i32>) -> Result<ListenerQuery> {
    let mut listeners = Listeners::open(namespace)?;
    let (mut seen, mut own) = (BTreeMap::new(), BTreeSet::new());
    Ok(Box::new(move || {
        let mut found = listeners.outside_loopback()?;
        if let Some(pid) = guest {
            if found != seen {
                (seen, own) = (found.clone(), sockets(pid));
            }
            found.retain(|_, inode| own.contains(inode));
        }
        Ok(found)
    }))
}

/// The inodes of the sockets of all processes in the mount namespace of `pid`, which includes those of `exec`.
fn sockets(pid: i32) -> BTreeSet<u32> {
    let namespace = |process: &Path| process.join("ns/mnt").read_link().ok();
    let entries = |directory: &Path| {
        let entries = directory.read_dir().into_iter().flatten().flatten();
        entries.map(|entry| entry.path())
    };
    let wanted = namespace(Path::new(&format!("/proc/{pid}")));
    entries(Path::new("/proc"))
        .filter(|process| wanted.is_some() && namespace(process) == wanted)
        .flat_map(|process| entries(&process.join("fd")))
        .take(MAX_DESCRIPTORS)
        .filter_map(|descriptor| {
            let target = descriptor.read_link().ok()?;
            let inode = target.to_str()?.strip_prefix("socket:[")?;
            inode.strip_suffix(']')?.parse().ok()
        })
        .collect()
}
