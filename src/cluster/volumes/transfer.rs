//! Copies volumes to a replica on another node, from a snapshot. Moves and standby copies both do this.

use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};
use orc_host::container::Mount;
use orc_host::stream::Lease;
use orc_host::volume::VolumeSpec;
use orc_host::volume::project_files::{BIND_VOLUME, DIRECTORY_LABEL, FILE_LABEL};
use orc_host::volume::snapshot::{
    NodeDaemon, SnapshotRequest, Source, StandbyAction, copy_windows,
};
use orc_reconcile::cache::Cache;
use orc_swarm::extras::Extras;

use crate::remote::{ClusterClient, TASK_KINDS};

/// A volume being copied. The target keeps the replica for as long as this value lives.
pub(super) struct Transfer {
    /// The name and labels of the volume.
    pub(super) spec: VolumeSpec,
    pub(super) replica: Lease<String>,
    /// The project file that the volume stands for. Such a volume binds the file's directory, whose other
    /// entries must not be copied.
    pub(super) file: Option<PathBuf>,
}

impl Transfer {
    pub(super) async fn open(
        cluster: &ClusterClient,
        source: &dyn NodeDaemon,
        target: &dyn NodeDaemon,
        name: &str,
    ) -> Result<Self> {
        let volume = source.inspect_volume(name).await?;
        let is_managed = volume.options.is_empty() || volume.labels.contains_key(DIRECTORY_LABEL);
        let mut file = None;
        if !is_managed && name.contains(BIND_VOLUME) {
            let subpath = mounted_file(&cluster.read(TASK_KINDS).await?, name)?;
            file = Some(Path::new(&volume.mountpoint).join(subpath));
        } else if !is_managed {
            return Err(Error::unsupported(format!(
                "volume {name} has driver options, so its data is not managed by orc and cannot be moved"
            )));
        }
        Ok(Self {
            spec: VolumeSpec {
                name: volume.name,
                labels: volume.labels,
                ..VolumeSpec::default()
            },
            replica: Lease::acquire(target.create_replica().await?).await?,
            file,
        })
    }

    /// What to create the volume with. For a file, it records the fingerprint by which a later edit is noticed.
    pub(super) async fn final_spec(&self, source: &dyn NodeDaemon) -> Result<VolumeSpec> {
        let mut spec = self.spec.clone();
        if let Some(path) = &self.file {
            let fingerprint = source.inspect_path(path.clone(), true).await?.fingerprint;
            let value = format!("{}:{}", fingerprint.unwrap_or_default(), path.display());
            spec.labels.insert(FILE_LABEL.into(), value);
        }
        Ok(spec)
    }

    fn source(&self) -> Source {
        let file = self.file.as_deref().and_then(Path::file_name);
        Source::Volume {
            name: self.spec.name.clone(),
            subpath: file.unwrap_or_default().to_string_lossy().into_owned(),
        }
    }
}

/// The name of the file that services mount from a volume. A stopped service has only its template.
fn mounted_file(cache: &Cache, volume: &str) -> Result<String> {
    let deployments = cache
        .deployments
        .all()
        .filter_map(|item| Some(&item.spec.as_ref()?.template));
    let jobs = cache
        .jobs
        .all()
        .filter_map(|item| Some(&item.spec.as_ref()?.template));
    let templates = deployments
        .chain(jobs)
        .filter_map(|template| template.metadata.as_ref());
    let file = templates
        .chain(cache.pods.all().map(|pod| &pod.metadata))
        .find_map(|metadata| {
            let main = Extras::from_annotations(metadata.annotations.as_ref()?).ok()??;
            let containers = main.sidecars.iter().chain([&main]);
            containers
                .flat_map(|extras| &extras.container.mounts)
                .find_map(|mount| match mount {
                    Mount::Volume { name, subpath, .. } if name == volume => {
                        subpath.clone().filter(|file| !file.contains('/'))
                    }
                    _ => None,
                })
        });
    file.ok_or_else(|| Error::conflict(format!("volume {volume} only points to a project file that no service mounts: there is nothing to move")))
}

/// Starts the replicas from the target's standby copies.
pub(super) async fn seed(target: &dyn NodeDaemon, transfers: &[Transfer]) -> Result<()> {
    for Transfer { spec, replica, .. } in transfers {
        target
            .update_standby(
                &spec.name,
                &StandbyAction::Seed {
                    replica: replica.value.clone(),
                },
            )
            .await?;
    }
    Ok(())
}

/// Makes the replicas equal to one new snapshot, and returns the bytes sent. `age` is that of their data.
pub(super) async fn sync(
    source: &dyn NodeDaemon,
    target: &dyn NodeDaemon,
    transfers: &[Transfer],
    age: Option<Duration>,
    freeze_timeout: Duration,
) -> Result<u64> {
    let sources = Vec::from_iter(transfers.iter().map(Transfer::source));
    let mut result = Ok(0);
    for copy_within in copy_windows(age) {
        result = send(
            source,
            target,
            transfers,
            &SnapshotRequest {
                sources: sources.clone(),
                copy_within,
                freeze_timeout,
            },
        )
        .await;
        if !result
            .as_ref()
            .is_err_and(|error| error.kind() == Kind::Expired)
        {
            break;
        }
    }
    result
}

async fn send(
    source: &dyn NodeDaemon,
    target: &dyn NodeDaemon,
    transfers: &[Transfer],
    request: &SnapshotRequest,
) -> Result<u64> {
    let snapshot = Lease::acquire(source.create_snapshot(request).await?).await?;
    let mut bytes = 0;
    for (index, Transfer { spec, replica, .. }) in transfers.iter().enumerate() {
        let signature = target.replica_signature(&replica.value).await?;
        let delta = source
            .snapshot_delta(&snapshot.value.id, index, signature)
            .await?;
        bytes += target
            .patch_replica(&replica.value, delta)
            .await
            .context(|| format!("volume {}", spec.name))?;
    }
    Ok(bytes)
}
