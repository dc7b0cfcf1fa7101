//! Collects the problems of a host and of its cluster.
//!
//! The sources are read concurrently, each within a deadline. One that fails or hangs becomes a problem itself.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use orc_base::{Clock, Result};
use orc_docker_api::health::Problem;
use orc_host::Host;
use orc_host::backup::Backups;
use orc_host::container::{Container, ContainerFilter};
use orc_host::ingress::{LocalIngress, RouteStatus};
use orc_host::swarm::{LocalNode, LocalState, Membership};
use orc_kube::kinds::{
    CORE_EVENT, CRON_JOB, DAEMON_SET, DEPLOYMENT, JOB, NODE, PERSISTENT_VOLUME, POD, REPLICA_SET,
    REPLICATION_CONTROLLER, STATEFUL_SET,
};
use orc_kube::{FieldSelector, ListOptions, Objects, Scope, Target};

use crate::deadline::{bounded, unread};
use crate::listeners::Listeners;
use crate::{cluster, data, failover, host, problem, stalled};

/// Returns the cluster's API, which changes with the node's role.
pub type ClusterObjects =
    Arc<dyn Fn() -> BoxFuture<'static, Result<Arc<dyn Objects>>> + Send + Sync>;

/// Examines the daemon's own files and processes, and returns the status and reason of each problem.
pub type NodeCheck =
    Arc<dyn Fn() -> BoxFuture<'static, Result<Vec<(&'static str, String)>>> + Send + Sync>;

/// The daemon components that are checked for problems.
#[derive(Clone)]
pub struct Sources {
    pub host: Arc<dyn Host>,
    /// Names the host while `host` does not respond.
    pub host_name: String,
    pub node_check: NodeCheck,
    pub listeners: Arc<Listeners>,
    pub clock: Arc<dyn Clock>,
    pub membership: Arc<dyn Membership>,
    pub ingress: Arc<dyn LocalIngress>,
    pub objects: ClusterObjects,
    pub backups: Arc<dyn Backups>,
    pub git: Arc<dyn orc_docker_api::sources::Sources>,
}

/// The status that a daemon can determine without listing the cluster's objects.
pub(crate) struct LocalStatus {
    /// The name of the node or host.
    pub(crate) name: String,
    pub(crate) problems: Vec<Problem>,
    /// Set on a running manager.
    pub(crate) manager: Option<LocalNode>,
}

pub(crate) async fn within_timeout<T>(
    request: impl Future<Output = orc_kube::Result<T>>,
) -> Result<T> {
    bounded("the cluster", async { Ok(request.await?) }).await
}

/// Reads from this manager's replica of the store, which needs no quorum.
fn local_replica() -> ListOptions {
    ListOptions {
        version: "0".into(),
        ..ListOptions::default()
    }
}

impl Sources {
    /// Everything that needs attention, with nodes first.
    pub async fn problems(&self) -> Vec<Problem> {
        let cluster = async {
            match bounded("the node", self.membership.state()).await {
                Ok(LocalState::Active(node)) if node.is_manager => self.cluster_problems().await,
                _ => Vec::new(),
            }
        };
        let (mut local, cluster) = tokio::join!(self.local_status(), cluster);
        local.problems.extend(cluster);
        problem::grouped(local.problems)
    }

    pub(crate) async fn local_status(&self) -> LocalStatus {
        let (mut status, routes, containers, backups, git) = tokio::join!(
            Box::pin(self.node_status()),
            bounded("the routes", self.ingress.routes(true)),
            bounded("the containers", self.containers()),
            self.backup_problems(false),
            crate::git::problems(&*self.git, false),
        );
        let (problems, is_manager) = (&mut status.problems, status.manager.is_some());
        let routes = match routes {
            Ok(report) => {
                problems.extend(crate::routes::problems(&report));
                report.routes
            }
            Err(error) => {
                // The host and the cluster each have a journal whose alerts must not resolve.
                for kind in ["route", "certificate"] {
                    problems.push(unread(kind, false, &error));
                    if is_manager {
                        problems.push(unread(kind, true, &error));
                    }
                }
                Vec::new()
            }
        };
        let is_disconnected = problems
            .iter()
            .any(|problem| problem.status == "Disconnected");
        problems.extend(crate::duties::problems(is_disconnected));
        match containers {
            Ok(containers) => {
                let found = containers
                    .iter()
                    .filter_map(|container| self.container_problem(container, &routes));
                // A manager reports the pod instead of its containers.
                problems.extend(found.filter(|problem| !problem.cluster || !is_manager));
            }
            Err(error) => problems.push(unread("container", false, &error)),
        }
        problems.extend(backups.into_iter().chain(git));
        status
    }

    /// The status with only the problems of the node itself.
    async fn node_status(&self) -> LocalStatus {
        let (state, info, own) = tokio::join!(
            bounded("the node", self.membership.state()),
            bounded("the engine", self.host.info()),
            bounded("the data root", (self.node_check)()),
        );
        let name = match (&state, &info) {
            (Ok(LocalState::Active(node) | LocalState::Error { node, .. }), _)
                if !node.name.is_empty() =>
            {
                node.name.clone()
            }
            (_, Ok(info)) => info.name.clone(),
            _ => self.host_name.clone(),
        };
        let node_problem =
            |status: &str, reason: &str| problem::new("node", "", &name, status, reason);
        let errors = [
            state.as_ref().err(),
            info.as_ref().err(),
            own.as_ref().err(),
        ];
        let mut problems = Vec::from_iter(
            (errors.into_iter().flatten()).map(|error| unread("node", false, error)),
        );
        let is_full = info.is_ok_and(|info| info.pressure.disk);
        for (status, reason) in own.unwrap_or_default() {
            problems.push(node_problem(status, &reason));
        }
        let mut manager = None;
        match state {
            Ok(LocalState::Inactive) if is_full => {
                problems.push(node_problem(
                    "DiskPressure",
                    "the data root is low on space or inodes: see `orc system df`",
                ));
            }
            Ok(LocalState::Inactive) | Err(_) => {}
            Ok(LocalState::Error { error, .. }) => {
                problems.push(node_problem("Disconnected", &error));
            }
            Ok(LocalState::Active(node)) => {
                // This read needs a quorum.
                let read = async {
                    let objects = (self.objects)().await?;
                    Ok(objects.get(&Target::new(&NODE, "", &name), "").await?)
                };
                match bounded("the cluster", read).await {
                    Ok(_) if node.is_manager => {}
                    Ok(own) => problems.extend(cluster::problems(&[own], self.clock.now())),
                    Err(error) => problems.push(node_problem("Disconnected", &error.to_string())),
                }
                manager = node.is_manager.then_some(node);
            }
        }
        LocalStatus {
            name,
            problems,
            manager,
        }
    }

    /// Each container, with the socket that its published port cannot reach.
    async fn containers(&self) -> Result<Vec<(Container, Option<SocketAddr>)>> {
        let all = ContainerFilter {
            all: true,
            ..ContainerFilter::default()
        };
        let mut containers = Vec::new();
        for container in self.host.list_containers(&all).await? {
            let socket = self.listeners.unreachable(&container).await;
            containers.push((container, socket));
        }
        Ok(containers)
    }

    fn container_problem(
        &self,
        (container, socket): &(Container, Option<SocketAddr>),
        routes: &[RouteStatus],
    ) -> Option<Problem> {
        host::container_problem(container, routes, self.clock.now())
            .or_else(|| socket.map(|socket| host::port_problem(container, socket)))
    }

    pub(crate) async fn cluster_problems(&self) -> Vec<Problem> {
        let (workloads, volumes, mut problems, git) = tokio::join!(
            bounded("the cluster's store", Box::pin(self.workload_problems())),
            bounded("the cluster", Box::pin(self.volume_problems())),
            self.backup_problems(true),
            crate::git::problems(&*self.git, true),
        );
        problems.extend(git);
        for (found, kinds) in [
            (workloads, &["pod"][..]),
            (volumes, &["volume", "failover"][..]),
        ] {
            match found {
                Ok(found) => problems.extend(found),
                Err(error) => {
                    let kinds = kinds.iter();
                    problems.extend(kinds.map(|kind| unread(kind, true, &error)));
                }
            }
        }
        problems
    }

    async fn workload_problems(&self) -> Result<Vec<Problem>> {
        let (objects, mut all) = ((self.objects)().await?, Vec::new());
        let options = local_replica();
        for kind in [&NODE, &POD, &DEPLOYMENT, &STATEFUL_SET, &DAEMON_SET, &JOB] {
            all.extend(objects.list(&Scope::all(kind), &options).await?.items);
        }
        let now = self.clock.now();
        let failed = ListOptions {
            fields: FieldSelector::equal("reason", stalled::FAILED_CREATE),
            ..options.clone()
        };
        let events = objects.list(&Scope::all(&CORE_EVENT), &failed).await?.items;
        let refusals = stalled::refusals(&events, now);
        if !refusals.is_empty() {
            // Otherwise, their pods and Jobs stand for these.
            for kind in [&REPLICA_SET, &REPLICATION_CONTROLLER, &CRON_JOB] {
                let mut found = objects.list(&Scope::all(kind), &options).await?.items;
                found.retain(|workload| refusals.contains_key(workload.uid()));
                all.extend(found);
            }
        }
        all.extend(refusals.into_values().cloned());
        orc_base::task::blocking(move || Ok(cluster::problems(&all, now))).await
    }

    async fn backup_problems(&self, cluster: bool) -> Vec<Problem> {
        match bounded("the backups", self.backups.policies()).await {
            Ok(policies) => policies
                .iter()
                .filter(|policy| policy.cluster == cluster)
                .filter_map(data::backup_problem)
                .collect(),
            Err(error) => vec![unread("backup", cluster, &error)],
        }
    }

    /// This needs a quorum.
    async fn volume_problems(&self) -> Result<Vec<Problem>> {
        let objects = (self.objects)().await?;
        let standbys = self.membership.volumes().await?.standbys().await?;
        let mut problems = Vec::from_iter(standbys.iter().filter_map(data::standby_problem));
        problems.extend(standbys.iter().filter_map(failover::failover_problem));
        // Describing the volumes reads all pods again, and is rarely needed.
        let records = objects
            .list(&Scope::all(&PERSISTENT_VOLUME), &local_replica())
            .await?;
        if records.items.iter().any(failover::is_set_aside) {
            let volumes = self.membership.volume_copies().await?;
            problems.extend(volumes.iter().filter_map(failover::aside_problem));
        }
        Ok(problems)
    }
}
