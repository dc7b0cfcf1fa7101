//! Executes the uploads and volume placements that [`crate::files::prepare`] planned.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::TryStreamExt;
use orc_archive::pipe::blocking;
use orc_archive::project::Source;
use orc_base::{Context, Error, Kind, Result};
use orc_compose::state::observe::Observed;
use orc_host::Host;
use orc_host::image::{ImportSource, ImportTar};
use orc_host::image_owner::FILES_COMMENT;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::volumes::MoveEvent;
use orc_host::swarm::{LocalState, Membership};
use orc_host::volume::project_files::{AttachRequest, CONTENT_DIR, copy_tag};
use orc_terminal::out;

use crate::connection::Connection;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may take to report a new volume.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// What the server needs before a rewritten project can run.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Transfer {
    /// The ways in which the target behaves differently from a host that has the files.
    pub warnings: Vec<String>,
    /// The copies that the services mount.
    pub(crate) sent: orc_compose::record::SentFiles,
    /// On a host, who writes to the data that the services mount.
    pub(crate) usages: Vec<orc_compose::state::usage::Usage>,
    pub(super) cluster: bool,
    pub(super) images: BTreeMap<String, Source>,
    /// The images of directories that running containers may be writing to.
    pub(super) seeds: BTreeSet<String>,
    pub(super) volumes: Vec<Placement>,
}

/// One volume on one node.
#[derive(Debug, Clone, Default)]
pub(super) struct Placement {
    pub(super) name: String,
    pub(super) node: String,
    /// The initial content.
    pub(super) seed: Option<Source>,
    pub(super) attach: AttachRequest,
    /// The node to move the volume to, because its services cannot run on `node`.
    pub(super) move_to: Option<String>,
}

impl Transfer {
    /// The path that a volume is going to bind on a node.
    pub(crate) fn bound_path(&self, volume: &str, node: &str) -> Option<&std::path::Path> {
        let mut all = self.volumes.iter();
        let placement = all.find(|one| one.name == volume && one.node == node)?;
        placement.attach.path.as_deref()
    }

    /// `observed`, with the writers of the project's data.
    pub(crate) fn complete<'o>(&self, observed: &'o Observed) -> Cow<'o, Observed> {
        let mut observed = Cow::Borrowed(observed);
        let mut known = self.usages.iter();
        if known.any(|usage| usage.is_special || !usage.writers.is_empty()) {
            observed.to_mut().usages.clone_from(&self.usages);
        }
        observed
    }

    /// Sends the read-only files that the server does not have yet.
    pub async fn upload(&self, connection: &dyn Connection) -> Result<()> {
        for (name, source) in &self.images {
            let sent = upload(
                &*connection.host().await?,
                name,
                source,
                !self.seeds.contains(name),
            )
            .await;
            sent.context(|| format!("send {}", source.path.display()))?;
        }
        Ok(())
    }

    /// Creates the volumes for writable bind mounts. This may copy data, so the other target's writers must
    /// have stopped.
    pub async fn create_volumes(&self, connection: &dyn Connection) -> Result<()> {
        for volume in &self.volumes {
            let placed = volume
                .create(&*connection.membership().await?, self.cluster)
                .await;
            placed.context(|| format!("prepare volume {}", volume.name))?;
        }
        Ok(())
    }
}

pub(super) async fn fingerprint(source: &Source) -> Result<String> {
    let copy = source.clone();
    blocking(move || copy.fingerprint())
        .await
        .context(|| format!("read {}", source.path.display()))
}

fn archive(source: &Source, root: &'static str) -> Stream<Bytes> {
    if source.path.exists() {
        out::note(&format!("Sending {}", source.path.display()));
    }
    source.archive(root)
}

async fn upload(host: &dyn Host, name: &str, source: &Source, verify: bool) -> Result<()> {
    match host.inspect_image(name).await {
        Err(error) if error.kind() == Kind::NotFound => {}
        // Drop the tag that marks the image as a replica. Otherwise the cluster could remove it before a
        // service needs it again.
        Ok(image) if image.tags.contains(&copy_tag(&image.id)) => {
            return host
                .remove_image(&copy_tag(&image.id), false)
                .await
                .map(drop);
        }
        found => return found.map(drop),
    }
    let import = host.import_image(ImportSource {
        tar: ImportTar::Sent(archive(source, CONTENT_DIR)),
        reference: None,
        platform: None,
        changes: Vec::new(),
        message: Some(format!("{FILES_COMMENT}{}", source.path.display())),
    });
    let progress: Vec<_> = import.await?.try_collect().await?;
    let id = progress.into_iter().rev().find_map(|line| line.image);
    let id = id.ok_or_else(|| Error::unavailable("the daemon closed the connection"))?;
    if verify && !name.ends_with(&fingerprint(source).await?) {
        host.remove_image(&id, false).await?;
        return Err(Error::conflict(
            "it changed during the deployment: try again",
        ));
    }
    host.tag_image(&id, name).await
}

impl Placement {
    pub(super) async fn create(&self, membership: &dyn Membership, cluster: bool) -> Result<()> {
        let files = membership.project_files(&self.node).await?;
        if let Some(source) = &self.seed {
            files.seed_volume(&self.name, archive(source, ".")).await?;
        }
        files.attach_volume(&self.name, &self.attach).await?;
        if cluster {
            wait_until_reported(membership, &self.name, &self.node).await?;
        }
        let Some((node, path)) = self.move_to.as_ref().zip(self.attach.path.clone()) else {
            return Ok(());
        };
        let moved = match files.inspect_path(path, false).await?.writer {
            Some(writer) => Err(Error::conflict(format!(
                "container {writer} writes to it: stop it first"
            ))),
            None => move_volume(membership, &self.name, node).await,
        };
        if moved.is_err() {
            // So that the next deployment tries again.
            files.release_volume(&self.name).await?;
        }
        moved
    }
}

/// Until the cluster knows a volume, the scheduler would start a task anywhere with an empty one.
pub(crate) async fn wait_until_reported(
    membership: &dyn Membership,
    name: &str,
    node: &str,
) -> Result<()> {
    let reported = async {
        let node = match membership.state().await? {
            LocalState::Active(local) if node.is_empty() => local.name,
            _ => node.to_owned(),
        };
        let volumes = membership.volumes().await?;
        while !volumes
            .cluster_volumes()
            .await?
            .iter()
            .any(|copy| copy.name == name && copy.node == node)
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    let seconds = REPORT_TIMEOUT.as_secs();
    let timed_out = |_| Error::timeout(format!("its node did not report it within {seconds}s"));
    tokio::time::timeout(REPORT_TIMEOUT, reported)
        .await
        .map_err(timed_out)?
}

pub(crate) async fn move_volume(membership: &dyn Membership, name: &str, node: &str) -> Result<()> {
    out::note(&format!("Moving volume {name} to node {node}"));
    let mut events = membership.volumes().await?.move_volume(name, node).await?;
    while let Some(event) = events.try_next().await? {
        match event {
            MoveEvent::Progress(_) => {}
            MoveEvent::Warning(text) => out::warning(&text),
            MoveEvent::Failed(text) => return Err(Error::conflict(text)),
            MoveEvent::Done => return Ok(()),
        }
    }
    Err(Error::unavailable("the daemon closed the connection"))
}
