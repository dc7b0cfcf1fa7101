//! `up --failover`: makes a project's data available on the server that has survived.
//!
//! ```text
//! manager: recover the quorum, if it is lost ─▶ fail over
//! worker:  verify its copies ─▶ leave ─▶ promote them ─▶ report that ─▶ start a new cluster
//! ```
//!
//! Each step follows from the daemon's state, so running the command again resumes it. A worker leaves before it
//! promotes, because its silence is what keeps the returning manager from serving the old data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orc_apply::connect::ensure_cluster;
use orc_base::{Error, Kind, Result, Time};
use orc_compose::model::Project;
use orc_compose::record::data::OVERRIDE_HINT;
use orc_compose::record::paths;
use orc_compose::stack::volumes::has_generated_name;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::standby::{self, belongs_to};
use orc_compose::state::target::optional;
use orc_docker_api::health::Health;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::swarm::{InitSpec, LocalNode, LocalState, Membership};
use orc_host::volume::snapshot::StandbyAction;
use orc_terminal::{out, prompt};

use crate::connection::Connection;
use crate::options::RunOptions;
use crate::protection::{anonymous, loss};
use crate::scoped::check::require_socket;

/// How long the cluster may take to notice a lost node or a new volume.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const LEAVING: &str = "This node stops all its tasks and starts a new cluster, without the old one's settings, \
    secrets and other projects. Data that only the manager has is left behind. Make sure that the manager is off.";

pub struct Takeover<'a> {
    pub connection: &'a dyn Connection,
    pub health: &'a dyn Health,
    pub project: &'a Project,
    pub options: RunOptions,
    /// Confirms all prompts.
    pub yes: bool,
    pub allow_empty_volumes: bool,
}

impl Takeover<'_> {
    /// Afterwards the daemon is a manager with a quorum.
    pub async fn run(&self) -> Result<()> {
        require_socket(self.connection, "`--failover`")?;
        let membership = self.connection.membership().await?;
        match membership.state().await? {
            LocalState::Active(node) if node.is_manager => {
                self.recover(&*membership).await?;
                self.await_silent_nodes(&*membership).await?;
                self.fail_over(&*membership).await?;
                // After an earlier takeover, this cluster may not know the project.
                let deployed =
                    Deployed::read(&*membership.services().await?, &self.project.name).await?;
                if !deployed.services.is_empty()
                    && stranded(self.connection, self.project).await?.is_empty()
                {
                    return self.report(&*membership, Vec::new()).await.map(drop);
                }
                self.promote(&*membership, None).await
            }
            // It may be a manager, whose store must not be discarded.
            LocalState::Error { node, error } if node.is_manager || node.name.is_empty() => {
                Err(Error::unavailable(error))
            }
            LocalState::Active(node) | LocalState::Error { node, .. } => {
                self.check_abandoned(&node).await?;
                self.promote(&*membership, Some(&node)).await
            }
            LocalState::Inactive => self.promote(&*membership, None).await,
        }
    }

    async fn confirm(&self, text: String) -> Result<()> {
        if self.yes {
            out::note(&text);
        } else if !prompt::confirm_async(text).await? {
            return Err(Error::invalid(
                "the failover was cancelled: `--yes` confirms it",
            ));
        }
        Ok(())
    }

    async fn recover(&self, membership: &dyn Membership) -> Result<()> {
        let mut report = match membership.recover(false).await {
            // It has a quorum.
            Err(error) if error.kind() == Kind::Conflict => return Ok(()),
            report => report?,
        };
        self.confirm(format!(
            "This node becomes the only manager. Make sure that the others are off. {}",
            report.summary
        ))
        .await?;
        membership.recover(true).await?;
        report.managers.retain(|(_, position)| position.is_none());
        let is_lost =
            |copy: &ClusterVolume| report.managers.iter().any(|(node, _)| *node == copy.node);
        wait(membership, "the lost node to be marked as down", |copies| {
            !copies
                .iter()
                .any(|copy| is_lost(copy) && copy.is_available())
        })
        .await
    }

    /// A node that has just been lost still counts as ready.
    async fn await_silent_nodes(&self, membership: &dyn Membership) -> Result<()> {
        let copies = membership.volume_copies().await?.into_iter();
        let own = copies.filter(|copy| copy.is_available() && belongs_to(self.project, &copy.name));
        for node in BTreeSet::from_iter(own.map(|copy| copy.node)) {
            let probe = async {
                membership
                    .project_files(&node)
                    .await?
                    .inspect_path("/".into(), false)
                    .await
            };
            if optional(probe).await.is_err() {
                let event = format!("node {node}, which does not respond, to be marked as down");
                out::note(&format!("Waiting for {event}"));
                wait(membership, &event, |copies| {
                    !copies
                        .iter()
                        .any(|copy| copy.node == node && copy.is_available())
                })
                .await?;
            }
        }
        Ok(())
    }

    async fn fail_over(&self, membership: &dyn Membership) -> Result<()> {
        let cluster = membership.volumes().await?;
        for standby in cluster.standbys().await? {
            let name = standby.volume.as_str();
            if standby.copies.is_empty()
                || !belongs_to(self.project, name)
                || is_served(membership, name).await?
            {
                continue;
            }
            let switch = async {
                let plan = cluster.fail_over(name, None, false).await?;
                self.confirm(loss::of_failover(&plan, self.connection.now()))
                    .await?;
                cluster.fail_over(name, Some(&plan.to), true).await
            };
            // An automatic failover may have been quicker.
            if let Err(error) = switch.await
                && !is_served(membership, name).await?
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Has the daemon tell its former manager, if any, to stop serving the project's volumes and these.
    async fn report(
        &self,
        membership: &dyn Membership,
        mut names: Vec<String>,
    ) -> Result<Option<InitSpec>> {
        names.extend(
            self.project
                .volumes
                .values()
                .map(|volume| volume.name.clone()),
        );
        membership.take_over(&names).await
    }

    /// Fails unless the worker has lost its only manager.
    async fn check_abandoned(&self, node: &LocalNode) -> Result<()> {
        if node.managers.len() > 1 {
            return Err(Error::conflict(
                "the cluster has several managers: run the command on one of them, or `orc swarm leave` here first if all are lost",
            ));
        }
        let problems = self.health.attention().await?;
        if !problems
            .iter()
            .any(|problem| problem.name == node.name && problem.status == "Disconnected")
        {
            return Err(Error::conflict(
                "the manager is reachable: run the command there",
            ));
        }
        Ok(())
    }

    /// Turns the node's own copies into volumes. A `worker` leaves its cluster first.
    async fn promote(&self, membership: &dyn Membership, worker: Option<&LocalNode>) -> Result<()> {
        let (connection, project) = (self.connection, self.project);
        let (daemon, copies) = (
            connection.snapshots().await?,
            stranded(connection, project).await?,
        );
        let mut local = connection.host().await?.list_volumes().await?;
        let mut names = Vec::from_iter(
            local
                .iter()
                .map(|volume| &volume.name)
                .chain(copies.keys())
                .cloned(),
        );
        if orc_compose::state::target::is_manager(&*connection.membership().await?).await? {
            names.extend(
                membership
                    .volume_copies()
                    .await?
                    .into_iter()
                    .map(|copy| copy.name),
            );
        }
        if !self.allow_empty_volumes
            && let Some(data) = missing_data(project, &names)
        {
            return Err(Error::not_found(format!(
                "this node has neither {data} nor a standby copy of it: restore it with `orc backup restore --take-over` or `orc volume import`, {OVERRIDE_HINT}"
            )));
        }
        let mut effects = Vec::new();
        for (name, &generation) in &copies {
            daemon
                .update_standby(name, &StandbyAction::Verify { generation })
                .await?;
            let lost = loss::writes_after(Time::from_nanos(generation), connection.now());
            effects.push(format!("Volume {name} loses {lost}."));
        }
        effects.extend(worker.map(|_| LEAVING.to_owned()));
        if !effects.is_empty() {
            self.confirm(effects.join("\n")).await?;
        }
        if let Some(node) = worker {
            // The verification and the prompt can take any time.
            self.check_abandoned(node).await?;
            anonymous::keep_local(connection, self.options, &node.id).await?;
            membership.take_over(&[]).await?;
        }
        for (volume, &generation) in &copies {
            let name = volume.clone();
            daemon
                .update_standby(volume, &StandbyAction::Promote { generation, name })
                .await?;
            anonymous::keep_copy(connection, self.options, &project.name, volume).await?;
        }
        let former = self
            .report(membership, copies.keys().cloned().collect())
            .await?;
        // Only now, so that a second run would select the same generations.
        for name in copies.keys() {
            daemon
                .update_standby(name, &StandbyAction::Prune { before: i64::MAX })
                .await?;
        }
        if let Some(spec) = former
            && matches!(membership.state().await?, LocalState::Inactive)
            && let Err(error) = membership.init(&spec).await
        {
            out::warning(&format!(
                "the new cluster cannot use the node's former address: {error}"
            ));
        }
        ensure_cluster(membership).await?;
        local.retain(|volume| volume.owns_data() && belongs_to(project, &volume.name));
        wait(membership, "the node to report its volumes", |known| {
            let mut names = local.iter().map(|volume| &volume.name).chain(copies.keys());
            names.all(|name| known.iter().any(|copy| copy.name == *name))
        })
        .await
    }
}

/// A volume or writable directory of the project that is none of the `volumes`.
fn missing_data(project: &Project, volumes: &[String]) -> Option<String> {
    if let Some(volume) = project
        .volumes
        .values()
        .find(|volume| !volumes.contains(&volume.name))
    {
        return Some(format!("volume {}", volume.name));
    }
    project.services.values().find_map(|service| {
        let prefix = format!("{}_{}-", project.name, service.name);
        // The name of one that came from a host does not tell its service.
        let has_anonymous = volumes.iter().any(|name| {
            name.starts_with(&prefix) || has_generated_name(name) && !name.contains('_')
        });
        let anonymous = service.volumes.iter().filter(|mount| {
            !has_anonymous
                && mount.kind == "volume"
                && mount.source.as_deref().is_none_or(str::is_empty)
        });
        let directories = paths::binds(project, service).filter(|(path, _)| {
            !path.is_file()
                && !path
                    .ancestors()
                    .any(|root| volumes.contains(&paths::volume(project, root)))
        });
        let mount = anonymous
            .chain(directories.map(|(_, mount)| mount))
            .find(|mount| !mount.read_only)?;
        Some(format!("{} of service {}", mount.target, service.name))
    })
}

async fn is_served(membership: &dyn Membership, name: &str) -> Result<bool> {
    let copies = membership.volume_copies().await?;
    let current = copies
        .iter()
        .filter(|copy| copy.name == name)
        .min_by_key(|copy| copy.state);
    Ok(current.is_some_and(|copy| copy.state <= VolumeState::Available && copy.is_available()))
}

async fn wait(
    membership: &dyn Membership,
    event: &str,
    is_done: impl Fn(&[ClusterVolume]) -> bool,
) -> Result<()> {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        match membership.volume_copies().await {
            Ok(copies) if is_done(&copies) => return Ok(()),
            _ if tokio::time::Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            Ok(_) => return Err(Error::timeout(format!("timed out waiting for {event}"))),
            Err(error) => return Err(error),
        }
    }
}

async fn stranded(connection: &dyn Connection, project: &Project) -> Result<BTreeMap<String, i64>> {
    standby::stranded(
        &*connection.snapshots().await?,
        &*connection.membership().await?,
        project,
    )
    .await
}
