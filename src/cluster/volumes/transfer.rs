//! Copies volumes to a replica on another node, from a snapshot. Moves and standby copies both do this.

use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};
use orc_host::stream::Lease;
use orc_host::volume::VolumeSpec;
use orc_host::volume::project_files::DIRECTORY_LABEL;
use orc_host::volume::snapshot::{
    NodeDaemon, SnapshotRequest, Source, StandbyAction, copy_windows,
};

/// A volume being copied. The target keeps the replica for as long as this value lives.
pub(super) struct Transfer {
    /// What the volume is created with on the target.
    pub(super) spec: VolumeSpec,
    pub(super) replica: Lease<String>,
}

impl Transfer {
    pub(super) async fn open(
        source: &dyn NodeDaemon,
        target: &dyn NodeDaemon,
        name: &str,
    ) -> Result<Self> {
        let volume = source.inspect_volume(name).await?;
        if !volume.options.is_empty() && !volume.labels.contains_key(DIRECTORY_LABEL) {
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
        })
    }
}

/// Starts the replicas from the target's standby copies.
pub(super) async fn seed(target: &dyn NodeDaemon, transfers: &[Transfer]) -> Result<()> {
    for Transfer { spec, replica } in transfers {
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
    let sources = Vec::from_iter(
        transfers
            .iter()
            .map(|transfer| Source::volume(&transfer.spec.name)),
    );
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
    for (index, Transfer { spec, replica }) in transfers.iter().enumerate() {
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
