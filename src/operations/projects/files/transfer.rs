//! Executes the uploads and volume placements that [`crate::files::prepare`] planned.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::TryStreamExt;
use orc_base::{Context, Error, Kind, Result};
use orc_compose::job::need::Need;
use orc_compose::job::notice::{Notice, Report};
use orc_compose::model::paths::Tree;
use orc_compose::state::observe::Observed;
use orc_host::swarm::volumes::MoveEvent;
use orc_host::swarm::{LocalState, Membership};
use orc_host::volume::project_files::{AttachRequest, copy_tag};

use crate::world::World;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may take to report a new volume.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// What the server needs before a rewritten project can run.
#[derive(Debug, Clone, Default)]
#[must_use]
pub(crate) struct Transfer {
    /// About the data that another checkout leaves behind.
    pub(crate) warnings: Vec<String>,
    pub(crate) findings: Vec<crate::data::policy::Finding>,
    /// The copies that the services mount.
    pub(crate) sent: orc_compose::record::SentFiles,
    /// On a host, who writes to the data that the services mount.
    pub(crate) usages: Vec<orc_compose::state::usage::Usage>,
    pub(crate) stale_mounts: std::collections::BTreeSet<String>,
    pub(super) cluster: bool,
    pub(crate) images: BTreeMap<String, Tree>,
    /// The writable directories that have code or are not data, so that their volumes get local changes.
    pub(crate) directories: Vec<Tree>,
    /// The images of directories that running containers may be writing to.
    pub(super) seeds: BTreeSet<String>,
    pub(super) volumes: Vec<Placement>,
}

/// One volume on one node.
#[derive(Debug, Clone, Default)]
pub(super) struct Placement {
    pub(super) name: String,
    pub(super) node: String,
    /// The initial content, or that of the volume that `attach` updates it from.
    pub(super) seed: Option<Tree>,
    /// The fingerprint of `seed`, if later versions may replace it.
    pub(super) version: String,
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
        if !self.stale_mounts.is_empty() {
            observed
                .to_mut()
                .stale_mounts
                .clone_from(&self.stale_mounts);
        }
        observed
    }

    /// Has the client send the read-only files that the server does not have yet.
    pub(crate) async fn upload(&self, world: &World) -> Result<()> {
        world.job.check_inputs()?;
        let mut needs = Vec::new();
        for (name, tree) in &self.images {
            match world.host.inspect_image(name).await {
                Err(error) if error.kind() == Kind::NotFound => needs.push(Need::Image {
                    name: name.clone(),
                    tree: tree.clone(),
                    is_live: self.seeds.contains(name),
                }),
                // Drop the tag that marks the image as a replica. Otherwise the cluster could remove it before a service needs it
                // again.
                Ok(image) if image.tags.contains(&copy_tag(&image.id)) => {
                    drop(world.host.remove_image(&copy_tag(&image.id), false).await?);
                }
                found => drop(found?),
            }
        }
        world.job.need_all(needs)
    }

    /// Creates the volumes for writable bind mounts. This may copy data, so the other target's writers must
    /// have stopped.
    pub(crate) async fn create_volumes(&self, world: &World) -> Result<()> {
        for volume in &self.volumes {
            let placed = volume.create(world, self.cluster).await;
            placed.context(|| format!("prepare volume {}", volume.name))?;
        }
        Ok(())
    }
}

impl Placement {
    pub(super) async fn create(&self, world: &World, cluster: bool) -> Result<()> {
        let membership = &*world.membership;
        let files = membership.project_files(&self.node).await?;
        let update = self.attach.update.as_ref();
        let seed = self.seed.clone().map(|tree| Need::Seed {
            volume: update.map_or(&self.name, |update| &update.from).clone(),
            version: self.version.clone(),
            node: self.node.clone(),
            tree,
        });
        world.job.need_all(seed)?;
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
            None => move_volume(world, &self.name, node).await,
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

pub(crate) async fn move_volume(world: &World, name: &str, node: &str) -> Result<()> {
    world.job.check_inputs()?;
    world.notice(Notice::MovingVolume {
        volume: name.into(),
        node: node.into(),
    });
    let mut events = world
        .membership
        .volumes()
        .await?
        .move_volume(name, node)
        .await?;
    while let Some(event) = events.try_next().await? {
        match event {
            MoveEvent::Progress(_) => {}
            MoveEvent::Warning(text) => world.warn(&text),
            MoveEvent::Failed(text) => return Err(Error::conflict(text)),
            MoveEvent::Done => return Ok(()),
        }
    }
    Err(Error::unavailable("the daemon closed the connection"))
}
