//! `volume export`, `import` and `move`.

use std::path::{Path, PathBuf};

use clap::Args;
use futures_util::StreamExt;
use orc_base::{Context, Error, Name};
use orc_commands::archive;
use orc_commands::cluster::find_volume;
use orc_commands::exit::{OK, Outcome};
use orc_host::container::{Container, ContainerFilter, State};
use orc_host::swarm::volumes::MoveEvent;
use orc_host::volume::snapshot::Snapshots as _;
use orc_terminal::{escape, out, terminal};

use crate::protection::ProtectionFlags;
use crate::session::Session;

/// Write a volume's contents to a tar archive
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc volume export -o db.tar shop_db\n  \
    orc volume export shop_db | zstd >db.tar.zst")]
pub(crate) struct Export {
    /// Write to this file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Export this node's standby copy of the volume; needs no manager
    #[arg(long, conflicts_with = "node")]
    standby: bool,
    #[command(flatten)]
    volume: VolumeFlags,
}

/// Selects a volume on this node or another.
#[derive(Debug, Args)]
struct VolumeFlags {
    /// Use the volume on this cluster node [default on a manager: the node that has its data]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Volume name
    #[arg(value_name = "VOLUME")]
    name: Name,
}

impl Export {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        archive::check_output(self.output.as_deref())?;
        let (name, membership) = (self.volume.name.as_str(), session.membership().await?);
        if self.standby {
            let tar = session.client().await?.export_standby(name).await?;
            let saved = archive::save(tar, self.output.as_deref()).await;
            saved.context(|| format!("export the standby copy of volume {name}"))?;
            return Ok(OK);
        }
        let filter = ContainerFilter {
            volumes: vec![name.to_owned()],
            ..ContainerFilter::default()
        };
        let users = session.host().await?.list_containers(&filter).await?;
        let (node, copy) = find_volume(&*membership, name, self.volume.node.as_deref())
            .await?
            .unwrap_or_default();
        let services = copy.map(|copy| copy.services).unwrap_or_default();
        let mut snapshot = None;
        if !users.is_empty() || !services.is_empty() {
            let taken = session
                .client()
                .await?
                .export_volume_snapshot(&node, name)
                .await;
            let writers = writers(name, &users, services);
            if let Err(error) = &taken
                && !writers.is_empty()
            {
                return Err(Error::conflict(format!(
                    "export volume {name}: {error}; without a snapshot the archive could be inconsistent: stop {} first",
                    writers.join(", ")
                ))
                .into());
            }
            snapshot = taken.ok();
        }
        let tar = match snapshot {
            Some(tar) => tar,
            None if node.is_empty() => session.volume_data().await?.export_volume(name).await?,
            None => membership.volumes().await?.export_from(&node, name).await?,
        };
        let saved = archive::save(tar, self.output.as_deref()).await;
        saved.context(|| format!("export volume {name}"))?;
        Ok(OK)
    }
}

/// What can change the volume now. The cluster does not tell whether its `services` only read.
fn writers(volume: &str, users: &[Container], services: Vec<String>) -> Vec<String> {
    if !services.is_empty() {
        return Vec::from_iter(services.into_iter().map(|name| format!("service {name}")));
    }
    let writers = users.iter().filter(|user| {
        let mut written = user.mounts.iter().filter(|mount| !mount.read_only);
        !matches!(user.state, State::Paused { .. })
            && written.any(|mount| mount.name.as_deref() == Some(volume))
    });
    Vec::from_iter(writers.map(|user| format!("container {}", user.name)))
}

/// Restore a volume from a tar archive, creating it if needed
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc volume import shop_db db.tar\n  \
    orc volume import --force shop_db - <db.tar.zst")]
pub(crate) struct Import {
    /// Replace the contents of a volume that is not empty
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    protection: ProtectionFlags,
    #[command(flatten)]
    volume: VolumeFlags,
    /// Archive to import, optionally compressed [default: standard input]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Import {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        if self.file.is_none() && terminal::stdin_is_terminal() {
            return Err(
                Error::invalid("no archive specified: pass a file, or redirect the input").into(),
            );
        }
        let replaced = self.force.then(|| self.volume.name.to_string());
        self.protection
            .confirm_volumes(session, "replaces the contents of", replaced)
            .await?;
        let tar = archive::read(self.file.as_deref().unwrap_or(Path::new("-"))).await?;
        let (name, membership) = (self.volume.name.as_str(), session.membership().await?);
        let imported = match find_volume(&*membership, name, self.volume.node.as_deref()).await? {
            Some((node, _)) => {
                let cluster = membership.volumes().await?;
                cluster.import_into(&node, name, tar, self.force).await
            }
            None => {
                session
                    .volume_data()
                    .await?
                    .import_volume(name, tar, self.force)
                    .await
            }
        };
        imported.context(|| format!("import volume {name}"))?;
        out::line(name);
        Ok(OK)
    }
}

/// Move a volume and its services to another cluster node
#[derive(Debug, Args)]
#[command(
    after_help = "The data is copied while the services run. They are stopped for the final sync, and start on NODE once the copy is verified. If the move is interrupted, they resume on the old node."
)]
pub(crate) struct Move {
    /// Volume name
    #[arg(value_name = "VOLUME")]
    pub(crate) name: Name,
    /// Destination node name or ID
    pub(crate) node: String,
}

impl Move {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let Self { name, node } = self;
        let cluster = session.membership().await?.volumes().await?;
        let mut events = cluster.move_volume(name.as_str(), &node).await?;
        let error = loop {
            match events.next().await {
                Some(Ok(MoveEvent::Progress(text))) => out::note(&escape::line(&text)),
                Some(Ok(MoveEvent::Warning(text))) => out::warning(&text),
                Some(Ok(MoveEvent::Failed(text))) => break Error::conflict(text),
                Some(Ok(MoveEvent::Done)) => {
                    out::line(name.as_str());
                    return Ok(OK);
                }
                Some(Err(_)) | None => {
                    break Error::unavailable(
                        "lost the connection to the daemon: no data was lost; rerun the command to finish the move",
                    );
                }
            }
        };
        Err(error.within(format!("move volume {name}")).into())
    }
}
