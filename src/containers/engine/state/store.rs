//! The on-disk layout of the engine's records, and how they are read and replaced.
//!
//! This module handles files and does not interpret them. A directory without a record counts as a leftover
//! only if it cannot contain user data; otherwise the record was lost, and the data is kept.

use std::path::{Path, PathBuf};

use orc_base::dirs::Dirs;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Id, Kind, Result};
use orc_host::network::cluster::ClusterNetwork;
use serde::de::DeserializeOwned;

use crate::container::lifecycle::Phase;
use crate::state::records::{
    ContainerRecord, NetworkRecord, SandboxRecord, StateRecord, VolumeRecord, check_format,
};
use crate::stdio::log_config::writes_json;

/// A sandbox's record, written once the sandbox is complete.
const SANDBOX_FILE: &str = "sandbox.json";
/// The name of a volume's record while its data is being deleted.
pub(crate) const REMOVING_FILE: &str = "removing";
/// Among the volumes, so that a standby copy can become one by a rename.
pub(crate) const STANDBY_DIR: &str = ".standby";
const MAX_RECORD_BYTES: u64 = 16 << 20;
/// The size limit of the cluster network file.
pub(crate) const MAX_CLUSTER_BYTES: u64 = 256 << 20;
pub(crate) const CLUSTER_FORMAT: Format = Format {
    name: "cluster network",
    version: 1,
};

/// The records under one daemon's data root and run root.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    dirs: Dirs,
}

impl Store {
    /// Creates the directories that hold records.
    pub(crate) fn open(dirs: &Dirs) -> Result<Self> {
        dirs.create()?;
        for directory in [dirs.containers(), dirs.networks(), dirs.volumes()] {
            fs::create_dir_all(&directory, 0o700)
                .context(|| format!("create directory {}", directory.display()))?;
        }
        for directory in [dirs.run().join("containers"), dirs.sandboxes()] {
            fs::create_dir_all(&directory, 0o700)
                .context(|| format!("create directory {}", directory.display()))?;
        }
        fs::remove_leftovers(&dirs.networks())?;
        Ok(Self { dirs: dirs.clone() })
    }

    pub(crate) fn dirs(&self) -> &Dirs {
        &self.dirs
    }

    /// Saves and syncs a container's configuration.
    pub(crate) fn save_container(&self, record: &ContainerRecord) -> Result<()> {
        let path = self.container_file(&record.id);
        fs::write_json(&path, record, Durability::Synced)
    }

    /// Records the anonymous volumes of a new container before they are created.
    pub(crate) fn save_intent(&self, id: &Id, volumes: &[String]) -> Result<()> {
        let path = self.intent_file(id);
        fs::write_json(&path, &volumes, Durability::Process)
    }

    /// The anonymous volumes that an interrupted create may have created.
    pub(crate) fn load_intent(&self, id: &Id) -> Result<Vec<String>> {
        match fs::read_json(&self.intent_file(id), MAX_RECORD_BYTES) {
            Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Invalid) => Ok(Vec::new()),
            other => other,
        }
    }

    /// Saves a container's state. On a full disk it overwrites the file in place.
    pub(crate) fn save_state(
        &self,
        id: &Id,
        state: &StateRecord,
        durability: Durability,
    ) -> Result<()> {
        let path = self.state_file(id);
        fs::write_json(&path, state, durability).or_else(|error| match error.kind() {
            Kind::Exhausted => fs::overwrite_json(&path, state).map_err(|_| error),
            _ => Err(error),
        })
    }

    /// Durably records that a container is meant to run. An empty file costs one directory sync, and unlike
    /// `state.json` it cannot be truncated by a power failure.
    pub(crate) fn mark_started(&self, id: &Id) -> Result<()> {
        let path = self.started_file(id);
        std::fs::File::create(&path).context(|| format!("create {}", path.display()))?;
        fs::sync_directory(&self.dirs.container(id))
    }

    /// Durably undoes [`Store::mark_started`]. It needs no free space.
    pub(crate) fn unmark_started(&self, id: &Id) -> Result<()> {
        fs::remove_file(&self.started_file(id))?;
        fs::sync_directory(&self.dirs.container(id))
    }

    pub(crate) fn is_marked_started(&self, id: &Id) -> bool {
        self.started_file(id).exists()
    }

    fn started_file(&self, id: &Id) -> PathBuf {
        self.dirs.container(id).join("started")
    }

    /// Distinguishes a never-started container that has lost its record from an incomplete create. The
    /// container works without the marker, so an error is only logged.
    pub(crate) fn mark_created(&self, id: &Id) {
        let path = self.created_file(id);
        if !path.exists()
            && let Err(error) = std::fs::File::create(&path)
        {
            tracing::warn!(%error, "create {}", path.display());
        }
    }

    fn created_file(&self, id: &Id) -> PathBuf {
        self.dirs.container(id).join("created")
    }

    pub(crate) fn load_container(&self, id: &Id) -> Result<ContainerRecord> {
        let record: ContainerRecord = fs::read_json(&self.container_file(id), MAX_RECORD_BYTES)?;
        check_format(record.format).context(|| format!("container {}", id.short()))?;
        Ok(record)
    }

    /// Loads a container's state. Returns `None` if it was never written, or was damaged by a power failure.
    pub(crate) fn load_state(&self, id: &Id) -> Result<Option<StateRecord>> {
        let record: StateRecord = match fs::read_json(&self.state_file(id), MAX_RECORD_BYTES) {
            Ok(record) => record,
            Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Invalid) => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        check_format(record.format).context(|| format!("container {}", id.short()))?;
        Ok(Some(record))
    }

    /// The first of a container's records that cannot be read, and the error.
    pub(crate) fn unreadable_container_record(&self, id: &Id) -> Option<(PathBuf, Error)> {
        let record = self.load_container(id).err();
        if let Some(error) = record {
            return Some((self.container_file(id), error));
        }
        let state = fs::read_json::<StateRecord>(&self.state_file(id), MAX_RECORD_BYTES);
        match state {
            Err(error) if error.kind() != Kind::NotFound => Some((self.state_file(id), error)),
            _ => None,
        }
    }

    /// The network and volume records that cannot be read, and their errors.
    pub(crate) fn unreadable_networks_and_volumes(&self) -> Result<Vec<(PathBuf, Error)>> {
        let mut problems = Vec::new();
        for path in fs::list(&self.dirs.networks())? {
            let record = fs::read_json::<NetworkRecord>(&path, MAX_RECORD_BYTES);
            problems.extend(record.err().map(|error| (path, error)));
        }
        for directory in fs::list(&self.dirs.volumes())? {
            let path = directory.join("volume.json");
            match fs::read_json::<VolumeRecord>(&path, MAX_RECORD_BYTES) {
                Err(_)
                    if is_leftover(&directory)
                        || !path.exists() && !directory.join("_data").exists() => {}
                Err(error) => problems.push((path, error)),
                Ok(_) => {}
            }
        }
        Ok(problems)
    }

    /// Atomically renames a container's directory to a hidden name. Returns the new path for deletion, or
    /// `None` if the directory was already gone.
    pub(crate) fn tombstone_container(&self, id: &Id) -> Result<Option<PathBuf>> {
        let tombstone = self.dirs.containers().join(format!(".gone-{id}"));
        match std::fs::rename(self.dirs.container(id), &tombstone) {
            Ok(()) => Ok(Some(tombstone)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).context(|| format!("remove container {}", id.short())),
        }
    }

    /// The IDs of all container directories, complete or not, and the paths of any other entries.
    pub(crate) fn containers(&self) -> Result<(Vec<Id>, Vec<PathBuf>)> {
        Ok(partition_ids(fs::list(&self.dirs.containers())?))
    }

    /// The IDs of all run directories, and the paths of any other entries.
    pub(crate) fn run_dirs(&self) -> Result<(Vec<Id>, Vec<PathBuf>)> {
        Ok(partition_ids(fs::list(
            &self.dirs.run().join("containers"),
        )?))
    }

    /// Whether the container's creation completed.
    pub(crate) fn is_complete(&self, id: &Id) -> bool {
        let has_run = |state: StateRecord| !matches!(state.lifecycle.phase, Phase::Created { .. });
        self.container_file(id).try_exists().unwrap_or(true)
            || self.created_file(id).exists()
            || self.log_path(id).exists()
            || self.load_state(id).ok().flatten().is_some_and(has_run)
    }

    pub(crate) fn log_path(&self, id: &Id) -> PathBuf {
        self.log_dir(id).join("log")
    }

    /// The JSON-lines log of a container that has one, named as Docker names it.
    pub(crate) fn json_log_path(&self, record: &ContainerRecord) -> Option<PathBuf> {
        let id = &record.id;
        writes_json(&record.spec.log)
            .then(|| self.dirs.container(id).join(format!("{id}-json.log")))
    }

    /// The OCI bundle that a container's hooks are given.
    pub(crate) fn bundle(&self, id: &Id) -> PathBuf {
        self.dirs.container(id).join("bundle")
    }

    /// The directory that only holds the log of a container and its rotated files.
    pub(crate) fn log_dir(&self, id: &Id) -> PathBuf {
        self.dirs.container(id).join("logs")
    }

    /// The path of a generated file that is mounted into a container.
    pub(crate) fn generated_file(&self, id: &Id, name: &str) -> PathBuf {
        self.dirs.container(id).join(name)
    }

    pub(crate) fn sandbox_dir(&self, id: &Id) -> PathBuf {
        self.dirs.sandboxes().join(id.as_str())
    }

    /// Saves a complete sandbox. It is not synced, because a sandbox does not survive a reboot.
    pub(crate) fn save_sandbox(&self, record: &SandboxRecord) -> Result<()> {
        let path = self.sandbox_dir(&record.id).join(SANDBOX_FILE);
        fs::write_json(&path, record, Durability::Process)
    }

    /// Removes a sandbox's record, after which recovery treats its resources as leftovers.
    pub(crate) fn remove_sandbox_record(&self, id: &Id) -> Result<()> {
        fs::remove_file(&self.sandbox_dir(id).join(SANDBOX_FILE))
    }

    /// All complete sandboxes, and the IDs of partially created or removed ones.
    pub(crate) fn sandboxes(&self) -> Result<(Vec<SandboxRecord>, Vec<Id>)> {
        let (ids, _) = partition_ids(fs::list(&self.dirs.sandboxes())?);
        let (mut complete, mut incomplete) = (Vec::new(), Vec::new());
        for id in ids {
            let record = fs::read_json(&self.sandbox_dir(&id).join(SANDBOX_FILE), MAX_RECORD_BYTES);
            match record.and_then(|record: SandboxRecord| {
                check_format(record.format)?;
                Ok(record)
            }) {
                Ok(record) => complete.push(record),
                Err(error) => {
                    if error.kind() != Kind::NotFound {
                        tracing::error!("{}", error.within(format!("sandbox {}", id.short())));
                    }
                    incomplete.push(id);
                }
            }
        }
        Ok((complete, incomplete))
    }

    /// The cluster network configuration that the previous daemon saved, if any.
    pub(crate) fn load_cluster(&self) -> Result<Option<ClusterNetwork>> {
        CLUSTER_FORMAT.read(&self.cluster_file(), MAX_CLUSTER_BYTES)
    }

    /// Saves the cluster network configuration for the next daemon.
    pub(crate) fn save_cluster(&self, network: &ClusterNetwork) -> Result<()> {
        CLUSTER_FORMAT.write(&self.cluster_file(), network, Durability::Process)
    }

    pub(crate) fn remove_cluster(&self) -> Result<()> {
        fs::remove_file(&self.cluster_file())
    }

    fn cluster_file(&self) -> PathBuf {
        self.dirs.run().join("cluster.json")
    }

    /// Saves and syncs a network's record.
    pub(crate) fn save_network(&self, record: &NetworkRecord) -> Result<()> {
        let path = self.network_file(&record.network.id);
        fs::write_json(&path, record, Durability::Synced)
    }

    pub(crate) fn remove_network(&self, id: &Id) -> Result<()> {
        fs::remove_file(&self.network_file(id))
    }

    pub(crate) fn networks(&self) -> Result<Vec<NetworkRecord>> {
        Ok(load_all(
            &fs::list(&self.dirs.networks())?,
            |record: &NetworkRecord| record.format,
        ))
    }

    /// Saves and syncs a volume's record.
    pub(crate) fn save_volume(&self, record: &VolumeRecord) -> Result<()> {
        let path = self.volume_file(&record.volume.name);
        fs::write_json(&path, record, Durability::Synced)
    }

    /// The directory with a volume's record and data. `name` must already be validated.
    pub(crate) fn volume_dir(&self, name: &str) -> PathBuf {
        self.dirs.volumes().join(name)
    }

    pub(crate) fn volume_data(&self, name: &str) -> PathBuf {
        self.volume_dir(name).join("_data")
    }

    /// All volumes, and the directories that interrupted operations left behind.
    pub(crate) fn volumes(&self) -> Result<(Vec<VolumeRecord>, Vec<PathBuf>)> {
        let (complete, leftovers): (Vec<PathBuf>, Vec<PathBuf>) = fs::list(&self.dirs.volumes())?
            .into_iter()
            .filter(|path| path.is_dir() && !path.ends_with(STANDBY_DIR))
            .partition(|path| !is_leftover(path));
        for directory in &complete {
            fs::remove_leftovers(directory)?;
        }
        let files: Vec<PathBuf> = complete
            .into_iter()
            .map(|path| path.join("volume.json"))
            .collect();
        Ok((
            load_all(&files, |record: &VolumeRecord| record.format),
            leftovers,
        ))
    }

    fn container_file(&self, id: &Id) -> PathBuf {
        self.dirs.container(id).join("container.json")
    }

    fn intent_file(&self, id: &Id) -> PathBuf {
        self.dirs.container(id).join("volumes.json")
    }

    pub(crate) fn state_file(&self, id: &Id) -> PathBuf {
        self.dirs.container(id).join("state.json")
    }

    pub(crate) fn network_file(&self, id: &Id) -> PathBuf {
        self.dirs.networks().join(format!("{id}.json"))
    }

    pub(crate) fn volume_file(&self, name: &str) -> PathBuf {
        self.volume_dir(name).join("volume.json")
    }
}

/// Whether a directory in `volumes/` was left by an unfinished creation, transfer or removal.
fn is_leftover(directory: &Path) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let is_unused = |entry: &PathBuf| {
        entry
            .extension()
            .is_some_and(|extension| extension == "tmp")
            || entry
                .read_dir()
                .is_ok_and(|mut entries| entries.next().is_none())
    };
    let has_record = directory.join("volume.json").try_exists().unwrap_or(true);
    name.starts_with(".incoming-")
        || !has_record
            && name != "lost+found"
            && (directory.join(REMOVING_FILE).exists()
                || fs::list(directory).is_ok_and(|entries| entries.iter().all(is_unused)))
}

fn partition_ids(paths: Vec<PathBuf>) -> (Vec<Id>, Vec<PathBuf>) {
    let (mut ids, mut others) = (Vec::new(), Vec::new());
    for path in paths {
        match parse_id(&path) {
            Some(id) => ids.push(id),
            None => others.push(path),
        }
    }
    (ids, others)
}

fn parse_id(path: &Path) -> Option<Id> {
    path.file_name()?.to_str()?.parse().ok()
}

/// Loads all readable records. An unreadable one is logged and left in place, so that it does not affect the
/// others.
fn load_all<T: DeserializeOwned>(files: &[PathBuf], format: impl Fn(&T) -> u32) -> Vec<T> {
    let load = |path: &PathBuf| -> Result<T> {
        let record = fs::read_json(path, MAX_RECORD_BYTES)?;
        check_format(format(&record)).context(|| path.display().to_string())?;
        Ok(record)
    };
    files
        .iter()
        .filter_map(|path| load(path).map_err(|error| tracing::error!("{error}")).ok())
        .collect()
}
