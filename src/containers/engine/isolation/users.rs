//! The user namespaces of containers and sandboxes.
//!
//! Files have the container's IDs on disk, and ID-mapped mounts translate them. A range of host IDs is
//! therefore needed only while a container runs, and nothing is ever copied or chowned.
//!
//! In the run root, `OWNER` is the bind-mounted namespace, `OWNER.json` holds its ID maps, and a symlink
//! `range-N` to `OWNER` claims a range.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Id, Result};
use orc_host::container::isolation::{KeepId, UserNamespace as Mode};
use orc_linux::root::Root;
use orc_linux::userns::{self, IdMap, IdMaps, IdRange, NamespaceHolder};
use orc_runtime::isolation::user;
use orc_runtime::spec::{Account, UserNamespace};
use rustix::mount::UnmountFlags;
use rustix::thread::UnshareFlags;

use crate::core::{Core, blocking};
use crate::state::records::ContainerRecord;

const IDS_PER_RANGE: u32 = 1 << 16;
/// Above the subordinate IDs of useradd(8) and the ranges that systemd assigns, and below 2^31.
const FIRST_ID: u32 = 0x7000_0000;
const RANGE_COUNT: u32 = 4094;
const MAX_FILE_BYTES: u64 = 64 << 10;

/// The owner and mode of a container's user namespace, or `None` if it uses the host's.
pub(super) fn mode<'r>(core: &Core, record: &'r ContainerRecord) -> Option<(&'r Id, Mode)> {
    let has_own = |id: &&Id| {
        core.sandboxes
            .get(id)
            .is_some_and(|sandbox| sandbox.spec.user_namespace)
    };
    match record.sandbox.as_ref().filter(has_own) {
        Some(sandbox) => Some((sandbox, Mode::Auto)),
        None => Some((&record.id, record.spec.userns)).filter(|(_, mode)| !mode.is_host()),
    }
}

/// Rejects modes that this daemon cannot create. Returns the default user for `keep-id`.
pub(super) fn check(core: &Core, record: &ContainerRecord) -> Result<Option<String>> {
    let Some((_, mode)) = mode(core, record) else {
        return Ok(None);
    };
    id_maps(mode, FIRST_ID)?;
    let Mode::KeepId(keep) = mode else {
        return Ok(None);
    };
    let [user, group] = caller_ids(keep)?;
    Ok(Some(format!("{}:{}", user.inside, group.inside)))
}

/// With `keep-id`, the calling user, under the name that this host has for them.
pub(super) fn account(record: &ContainerRecord) -> Result<Option<Account>> {
    let (Mode::KeepId(keep), None) = (record.spec.userns, &record.sandbox) else {
        return Ok(None);
    };
    let [uid, gid] = caller_ids(keep)?.map(|range| range.inside);
    let [on_host, _] = caller_ids(KeepId { uid: None, ..keep })?;
    let name = user::name_of(&Root::open(Path::new("/"))?, on_host.inside);
    Ok(Some(Account {
        name: name.unwrap_or_else(|| "user".into()),
        uid,
        gid,
    }))
}

/// The UID and GID mappings of the calling user.
fn caller_ids(keep: KeepId) -> Result<[IdRange; 2]> {
    let range = |inside: Option<u32>, host: Option<u32>, daemon_maps: Option<&IdMap>| {
        // With a rootless daemon, the caller is root in the daemon's namespace.
        let host = daemon_maps
            .map_or(host, |map| map.to_parent(0))
            .ok_or_else(|| {
                Error::invalid(
                    "keep-id does not know the calling user: use keep-id:host-uid=N,host-gid=N",
                )
            })?;
        Ok::<_, Error>(IdRange {
            inside: inside.unwrap_or(host),
            outside: if daemon_maps.is_some() { 0 } else { host },
            count: 1,
        })
    };
    let daemon_maps = userns::current();
    Ok([
        range(keep.uid, keep.host_uid, daemon_maps.map(|maps| &maps.uids))?,
        range(keep.gid, keep.host_gid, daemon_maps.map(|maps| &maps.gids))?,
    ])
}

/// `first` is the start of a free range.
fn id_maps(mode: Mode, first: u32) -> Result<IdMaps> {
    let [uids, gids] = match (mode, userns::current()) {
        (Mode::KeepId(keep), None) => {
            caller_ids(keep)?.map(|kept| map_with_kept_id(kept, &[(first, IDS_PER_RANGE)]))
        }
        (Mode::KeepId(keep), Some(daemon_maps)) if daemon_maps.uids.count() > 1 => {
            let [user, group] = caller_ids(keep)?;
            [(user, &daemon_maps.uids), (group, &daemon_maps.gids)].map(|(kept, daemon_maps)| {
                let subordinate = daemon_maps.0.iter().filter(|range| range.inside > 0);
                map_with_kept_id(
                    kept,
                    &Vec::from_iter(subordinate.map(|range| (range.inside, range.count))),
                )
            })
        }
        (Mode::KeepId(_), Some(_)) => {
            return Err(Error::unsupported(
                "keep-id needs subordinate IDs: install the package uidmap, and see `orc doctor`",
            ));
        }
        (_, None) => [(); 2].map(|()| IdMap::from_ranges([(first, IDS_PER_RANGE)])),
        (_, Some(_)) => {
            return Err(Error::unsupported(
                "`--userns auto` and `hostUsers: false` need a daemon that runs as root: rootless containers already share a user namespace",
            ));
        }
    };
    Ok(IdMaps { uids, gids })
}

/// Maps container IDs from 0 onto `ranges`, except for the ID that `kept` maps.
fn map_with_kept_id(kept: IdRange, ranges: &[(u32, u32)]) -> IdMap {
    let split = IdMap::from_ranges(ranges.iter().copied())
        .0
        .into_iter()
        .flat_map(|range| {
            let before = kept.inside.saturating_sub(range.inside).min(range.count);
            let skipped = (kept.inside + 1)
                .saturating_sub(range.inside)
                .min(range.count);
            let after = IdRange {
                inside: range.inside + skipped,
                outside: range.outside + skipped,
                count: range.count - skipped,
            };
            [
                IdRange {
                    count: before,
                    ..range
                },
                after,
            ]
        });
    IdMap(
        split
            .filter(|range| range.count > 0)
            .chain([kept])
            .collect(),
    )
}

fn pin_path(core: &Core, owner: &Id) -> PathBuf {
    core.store.dirs().user_namespaces().join(owner.as_str())
}

/// Creates the namespaces of a container or sandbox: a user namespace unless `mode` is the host's, and a
/// network namespace owned by it. Returns the path of the network namespace.
pub(crate) async fn create_namespaces(
    core: &Arc<Core>,
    owner: &Id,
    mode: Mode,
    has_network: bool,
) -> Result<Option<PathBuf>> {
    if mode.is_host() {
        return Ok(if has_network {
            Some(core.net.create_namespace(owner).await?)
        } else {
            None
        });
    }
    let (inner, id) = (core.clone(), owner.clone());
    let holder = blocking(move || create(&inner, &id, mode)).await;
    let holder = holder.context(|| "create the user namespace")?;
    if !has_network {
        return Ok(None);
    }
    core.net
        .adopt_namespace(owner, holder.proc_path("ns/net"))
        .await
        .map(Some)
}

fn create(core: &Core, owner: &Id, mode: Mode) -> Result<NamespaceHolder> {
    remove(core, owner)?;
    let (directory, path) = (core.store.dirs().user_namespaces(), pin_path(core, owner));
    fs::create_dir_all(&directory, 0o700)?;
    // Created first, because `remove` does nothing without this file.
    std::fs::File::create_new(&path)?;
    let maps = id_maps(mode, claim_range(&directory, owner)?)?;
    let holder = NamespaceHolder::new(UnshareFlags::NEWNET)?;
    holder.write_maps(&maps)?;
    fs::write_json(&path.with_extension("json"), &maps, Durability::Process)?;
    rustix::mount::mount_bind(holder.proc_path("ns/user"), &path)?;
    Ok(holder)
}

/// Claims a free range and returns its first ID. The search starts at a hash of the owner, so that other
/// daemons on the host rarely pick the same range.
fn claim_range(directory: &Path, owner: &Id) -> Result<u32> {
    let mut hasher = DefaultHasher::new();
    owner.hash(&mut hasher);
    let start = hasher.finish() as u32 % RANGE_COUNT;
    for number in (start..RANGE_COUNT).chain(0..start) {
        match std::os::unix::fs::symlink(owner.as_str(), directory.join(format!("range-{number}")))
        {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            claimed => return Ok(claimed.map(|()| FIRST_ID + number * IDS_PER_RANGE)?),
        }
    }
    Err(Error::exhausted(format!(
        "all {RANGE_COUNT} ID ranges are in use"
    )))
}

/// Removes the owner's user namespace, if it has one.
pub(crate) fn remove(core: &Core, owner: &Id) -> Result<()> {
    let path = pin_path(core, owner);
    if !path.exists() {
        return Ok(());
    }
    for link in fs::list(&core.store.dirs().user_namespaces())? {
        if link
            .read_link()
            .is_ok_and(|target| target == Path::new(owner.as_str()))
        {
            fs::remove_file(&link)?;
        }
    }
    let _ = rustix::mount::unmount(&path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    fs::remove_file(&path.with_extension("json"))?;
    fs::remove_file(&path)
}

/// The user namespace of a starting or running container.
pub(crate) fn container_namespace(
    core: &Core,
    record: &ContainerRecord,
) -> Result<Option<UserNamespace>> {
    let Some((owner, mode)) = mode(core, record) else {
        return Ok(None);
    };
    let (path, dirs) = (pin_path(core, owner), core.store.dirs());
    Ok(Some(UserNamespace {
        maps: fs::read_json(&path.with_extension("json"), MAX_FILE_BYTES)?,
        idmapped: match mode {
            // Only root on the host can create ID-mapped mounts.
            _ if userns::in_user_namespace() => Vec::new(),
            // The caller's own files need no mapping.
            Mode::KeepId(_) => vec![
                dirs.data().into(),
                dirs.sandboxes(),
                dirs.run_container(&record.id),
            ],
            _ => vec!["/".into()],
        },
        path,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keep_id_is_mapped_inside_or_after_the_range() {
        let map = |inside| {
            let kept = IdRange {
                inside,
                outside: 1000,
                count: 1,
            };
            map_with_kept_id(kept, &[(500_000, 65_536)]).to_string()
        };
        assert_eq!(map(200), "0 500000 200\n201 500201 65335\n200 1000 1\n");
        assert_eq!(map(0), "1 500001 65535\n0 1000 1\n");
        assert_eq!(map(1_234_567), "0 500000 65536\n1234567 1000 1\n");
    }
}
