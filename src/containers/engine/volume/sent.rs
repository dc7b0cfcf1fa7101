//! Keeps the volume of a writable project directory at the version that a client sent, until something writes to it.
//! From then on it does so only for the code in it: see [`merge`].
//!
//! An update replaces the files that differ, in place, so the volume keeps its backups and standby copies. It loses no
//! write: the containers that can write are frozen from the last comparison to the last rename. The volume's label first
//! names complete copies of both versions, by which the next update tells the state after a crash from a write.

mod listing;
mod merge;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Result};
use orc_host::container::{ContainerSpec, Mount};
use orc_host::volume::project_files::{
    BIND_VOLUME, DirectoryUpdate, FILE_VOLUME, SENT_LABEL, SENT_VERSION_LABEL, SentDirectory,
    code_version,
};
use orc_host::volume::{Volume, VolumeSpec};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::listing::{Listing, Size};
use self::merge::Merge;
use crate::core::{Core, blocking};
use crate::volume::freeze::Freeze;
use crate::volume::replica::Replica;
use crate::volume::{copy, snapshot};

const FREEZE_TIMEOUT: Duration = Duration::from_secs(60);
const SERVICE_LABEL: &str = "com.docker.swarm.service.name";
const WRITTEN: &str = "a service is writing to it, so run the command again or stop the service";

/// Held during an update.
static UPDATING: Mutex<()> = Mutex::new(());

/// The value of [`SENT_LABEL`].
#[derive(Clone, Serialize, Deserialize)]
struct Sent {
    first: String,
    version: String,
    /// Of the [`Listing`].
    digest: String,
    size: Size,
    /// During an update, the volumes that have the versions which the files come from.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    mix_of: BTreeSet<String>,
    /// It stays data even if it equals a version, as when the client has downloaded the server's files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_data: bool,
}

impl Sent {
    /// `None` for any other volume, which counts as data.
    fn of(volume: &Volume) -> Option<Self> {
        let label = volume.labels.get(SENT_LABEL).filter(|_| volume.owns_data());
        serde_json::from_str(label?).ok()
    }

    fn labels(&self) -> Result<BTreeMap<String, String>> {
        Ok([(SENT_LABEL.into(), serde_json::to_string(self)?)].into())
    }

    /// Fails if something has written to the directory.
    fn compare(&self, core: &Core, directory: &Path) -> Result<Listing> {
        if self.is_data {
            return Err(Error::conflict("it has data"));
        }
        let (mut versions, mut limit) = (Vec::new(), self.size);
        for name in &self.mix_of {
            let version = read(core.volumes.get(name)?.mountpoint.as_ref(), Size::MAX)?;
            limit.files += version.size.files;
            limit.bytes += version.size.bytes;
            versions.push(version);
        }
        let listing = read(directory, limit)?;
        if listing.digest() != self.digest && !listing.is_mix_of(&versions) {
            return Err(Error::conflict("its files have changed"));
        }
        Ok(listing)
    }
}

fn read(directory: &Path, limit: Size) -> Result<Listing> {
    Listing::new(directory, limit)?.read(directory)
}

/// Prepares the data of a new volume in `directory`, and returns its labels.
pub(super) fn receive(directory: &Path, version: &str) -> Result<BTreeMap<String, String>> {
    let mut listing = read(directory, Size::MAX)?;
    listing.seal_code(directory)?;
    let sent = Sent {
        first: version.into(),
        version: version.into(),
        digest: listing.digest(),
        size: listing.size,
        mix_of: BTreeSet::new(),
        is_data: false,
    };
    sent.labels()
}

/// The volume that has a version of the volume `name`.
fn version_name(name: &str, version: &str) -> String {
    format!("{}.{version}", name.replacen(BIND_VOLUME, FILE_VOLUME, 1))
}

/// Whether `name` has the deployed version of a directory with code and data, against which the next update compares.
pub(super) fn is_base(core: &Core, name: &str) -> bool {
    let Some((prefix, version)) = name.rsplit_once('.') else {
        return false;
    };
    let volume = core
        .volumes
        .get(&prefix.replacen(FILE_VOLUME, BIND_VOLUME, 1));
    let is_deployed = |volume: &Volume| Sent::of(volume).is_some_and(|it| it.version == version);
    let volume = volume
        .ok()
        .filter(|it| code_version(version).is_some() && is_deployed(it));
    volume.is_some_and(|volume| inspect(core, &volume, true).is_some_and(|sent| sent.is_data))
}

/// Copies a new volume that has code, because its first version cannot be taken from it after a write. Blocks.
pub(super) fn keep_first(core: &Core, name: &str) -> Result<()> {
    let volume = core.volumes.get(name)?;
    match Sent::of(&volume).filter(|_| name.contains(BIND_VOLUME)) {
        Some(sent) if code_version(&sent.version).is_some() => {
            keep(core, &volume, &sent, &version_name(name, &sent.version))
        }
        _ => Ok(()),
    }
}

/// See [`orc_host::volume::project_files::ProjectFiles::sent_directory`]. In case of doubt, it is data.
pub(super) fn inspect(core: &Core, volume: &Volume, compare: bool) -> Option<SentDirectory> {
    let (sent, directory) = (Sent::of(volume)?, Path::new(&volume.mountpoint));
    let is_whole = sent.mix_of.is_empty();
    let is_unwritten = if compare || !is_whole || sent.is_data {
        sent.compare(core, directory)
            .and_then(|listing| listing.check_closed(directory, &Listing::default()))
            .is_ok()
    } else {
        Listing::new(directory, sent.size).is_ok_and(|listing| listing.size == sent.size)
    };
    Some(SentDirectory {
        first: sent.first,
        version: if is_whole {
            sent.version
        } else {
            String::new()
        },
        is_data: !is_unwritten,
        label: volume.labels.get(SENT_LABEL)?.clone(),
    })
}

/// A copy of a volume, and its listing. Fails unless it is the version that `sent` describes.
fn stage(core: &Core, volume: &Volume, sent: &Sent) -> Result<(Arc<Replica>, Listing)> {
    let replica = Replica::create(&core.store.dirs().volumes())?;
    let (from, to) = (File::open(&volume.mountpoint)?, File::open(replica.data())?);
    copy::copy_contents(from.as_fd(), to.as_fd())?;
    let listing = sent.compare(core, &replica.data());
    Ok((
        replica,
        listing.context(|| format!("volume {}", volume.name))?,
    ))
}

/// Gives a new task the versions that its spec names, because a cluster rolls a service back by itself. While another
/// service runs on a directory, that stays as it is.
pub(crate) async fn follow_task(core: &Arc<Core>, spec: &ContainerSpec) {
    for mount in &spec.mounts {
        if let Mount::Volume { name, labels, .. } = mount
            && let Some(version) = labels.get(SENT_VERSION_LABEL)
            && let Ok(volume) = core.volumes.get(name)
            && let Some(sent) = Sent::of(&volume)
            && (sent.version != *version || !sent.mix_of.is_empty())
        {
            let request = DirectoryUpdate {
                from: version_name(name, version),
                keep_as: version_name(name, &sent.version),
                is_rollback: true,
            };
            let (core, service) = (core.clone(), spec.labels.get(SERVICE_LABEL).cloned());
            let updated = blocking(move || {
                let directory = Path::new(&volume.mountpoint).canonicalize()?;
                let is_shared = snapshot::users(&core, &[directory], false)
                    .iter()
                    .any(|user| {
                        !user.phase().is_stopped()
                            && user.record().spec.labels.get(SERVICE_LABEL) != service.as_ref()
                    });
                if is_shared {
                    return Err(Error::conflict("another service runs on it"));
                }
                update(&core, &volume.name, &request)
            });
            if let Err(error) = updated.await {
                tracing::warn!(%error, "volume {name} keeps another version than its task was deployed with");
            }
        }
    }
}

/// Waits for an update that began before a new container existed, and so has not frozen it.
pub(crate) async fn await_update(spec: &ContainerSpec) -> Result<()> {
    let is_sent =
        |mount: &Mount| matches!(mount, Mount::Volume { name, .. } if name.contains(BIND_VOLUME));
    if spec.mounts.iter().any(is_sent) {
        blocking(|| {
            drop(UPDATING.lock());
            Ok(())
        })
        .await?;
    }
    Ok(())
}

enum Change {
    /// With what the directory has.
    Whole(Listing),
    Code(Merge),
}

fn plan(
    core: &Core,
    directory: &Path,
    old: &Sent,
    request: &DirectoryUpdate,
    new: &Listing,
) -> Result<Change> {
    let unwritten = old.compare(core, directory).and_then(|current| {
        current.check_closed(directory, new)?;
        Ok(Change::Whole(current))
    });
    if unwritten.is_ok() || new.code().next().is_none() {
        return unwritten.context(|| WRITTEN);
    }
    // After an interrupted update, a missing file may be its work.
    let base = core.volumes.get(&request.keep_as).ok();
    let base = base.filter(|_| old.mix_of.is_empty());
    let base = base.map(|base| read(base.mountpoint.as_ref(), Size::MAX));
    let merge = Merge::plan(directory, base.transpose()?.as_ref(), new)?;
    if !request.is_rollback {
        merge.check_conflicts()?;
    }
    Ok(Change::Code(merge))
}

/// Blocks.
pub(super) fn update(core: &Core, name: &str, request: &DirectoryUpdate) -> Result<()> {
    let _updating = UPDATING.lock();
    let open = |name: &str| {
        let volume = core.volumes.get(name)?;
        let missing = || Error::conflict(format!("volume {name} was not sent by `orc up`"));
        Ok::<_, Error>((Sent::of(&volume).ok_or_else(missing)?, volume))
    };
    let ((old, volume), (new, source)) = (open(name)?, open(&request.from)?);
    if old.version == new.version && old.mix_of.is_empty() {
        return Ok(());
    }
    let directory = Path::new(&volume.mountpoint).canonicalize()?;
    let (staged, wanted) = stage(core, &source, &new)?;
    let change = plan(core, &directory, &old, request, &wanted)?;
    let mut pending = old.clone();
    pending.is_data = matches!(change, Change::Code(_));
    if old.mix_of.is_empty() && !pending.is_data {
        keep(core, &volume, &old, &request.keep_as)?;
        pending.mix_of.insert(request.keep_as.clone());
    }
    pending.mix_of.insert(request.from.clone());
    let disk = File::open(&directory)?;
    rustix::fs::syncfs(&disk)?;
    let save = |sent: &Sent| core.volumes.local.add_labels(name, sent.labels()?);
    save(&pending)?;
    failpoint("sent", "compared");
    {
        let writers = snapshot::users(core, std::slice::from_ref(&directory), true);
        let _guards = snapshot::lock_all(&writers)?;
        let _freeze = Freeze::begin(core, &writers, Instant::now() + FREEZE_TIMEOUT)?;
        let checked = match &change {
            Change::Whole(current) => current.check_unchanged(&directory, &wanted),
            Change::Code(merge) => merge.check_unchanged(&directory),
        };
        if let Err(error) = checked {
            save(&old)?;
            return Err(error).context(|| WRITTEN);
        }
        match &change {
            Change::Whole(current) => current.apply(&directory, &wanted, &staged.data())?,
            Change::Code(merge) => merge.apply(&directory, &staged.data())?,
        }
    }
    rustix::fs::syncfs(&disk)?;
    save(&Sent {
        first: old.first,
        is_data: pending.is_data,
        ..new
    })
}

/// Copies the volume to `name`, unless that exists.
fn keep(core: &Core, volume: &Volume, sent: &Sent, name: &str) -> Result<()> {
    if core.volumes.get(name).is_ok() {
        return Ok(());
    }
    let spec = VolumeSpec {
        name: name.into(),
        labels: sent.labels()?,
        ..VolumeSpec::default()
    };
    let (replica, _) = stage(core, volume, sent)?;
    let exists = |_: &Volume| Err(Error::conflict(format!("volume {name} already exists")));
    let local = &core.volumes.local;
    local.install(&replica.directory, &spec, core.now(), exists)?;
    core.emit_volume("create", name, orc_host::volume::LOCAL);
    Ok(())
}

#[test]
fn the_label_is_stored() {
    let text = include_str!("../../../../tests/fixtures/optional-members/sent-directory.json");
    let stored = &text.parse::<serde_json::Value>().unwrap()["label"];
    let read: Sent = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(serde_json::to_value(read).unwrap(), *stored);
}
