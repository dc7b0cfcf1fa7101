//! Collects the problems of a host and of its cluster.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use orc_base::{Clock, Error, Result};
use orc_docker_api::health::Problem;
use orc_host::Host;
use orc_host::backup::Backups;
use orc_host::container::ContainerFilter;
use orc_host::ingress::LocalIngress;
use orc_host::swarm::{LocalNode, LocalState, Membership};
use orc_kube::kinds::{
    CORE_EVENT, CRON_JOB, DAEMON_SET, DEPLOYMENT, JOB, NODE, PERSISTENT_VOLUME, POD, REPLICA_SET,
    REPLICATION_CONTROLLER, STATEFUL_SET,
};
use orc_kube::{FieldSelector, ListOptions, Objects, Scope, Target};

use crate::listeners::Listeners;
use crate::{cluster, data, failover, host, problem, stalled};

const TIMEOUT: Duration = Duration::from_secs(8);
/// A proxy that hangs must not hide the other problems.
const PROXY_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the cluster's API, which changes with the node's role.
pub type ClusterObjects =
    Arc<dyn Fn() -> BoxFuture<'static, Result<Arc<dyn Objects>>> + Send + Sync>;

/// The daemon components that are checked for problems.
#[derive(Clone)]
pub struct Sources {
    pub host: Arc<dyn Host>,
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

fn timed_out() -> Error {
    Error::timeout(format!("the cluster did not respond within {TIMEOUT:?}"))
}

pub(crate) async fn within_timeout<T>(
    request: impl Future<Output = orc_kube::Result<T>>,
) -> Result<T> {
    Ok(tokio::time::timeout(TIMEOUT, request)
        .await
        .map_err(|_| timed_out())??)
}

impl Sources {
    /// Everything that needs attention, with nodes first.
    pub async fn problems(&self) -> Result<Vec<Problem>> {
        let mut local = self.local_status().await?;
        if local.manager.is_some() {
            local.problems.extend(self.cluster_problems().await?);
        }
        Ok(problem::grouped(local.problems))
    }

    pub(crate) async fn local_status(&self) -> Result<LocalStatus> {
        let (state, info) = (self.membership.state().await?, self.host.info().await?);
        let name = match &state {
            LocalState::Active(node) | LocalState::Error { node, .. } if !node.name.is_empty() => {
                node.name.clone()
            }
            _ => info.name.clone(),
        };
        let node_problem =
            |status: &str, reason: &str| problem::new("node", "", &name, status, reason);
        let now = self.clock.now();
        let (mut problems, mut manager) = (Vec::new(), None);
        match state {
            LocalState::Inactive if info.pressure.disk => {
                problems.push(node_problem(
                    "DiskPressure",
                    "the data root is low on space or inodes: see `orc system df`",
                ));
            }
            LocalState::Inactive => {}
            LocalState::Error { error, .. } => problems.push(node_problem("Disconnected", &error)),
            LocalState::Active(node) => {
                let objects = (self.objects)().await?;
                // This read needs a quorum.
                match within_timeout(objects.get(&Target::new(&NODE, "", &name), "")).await {
                    Ok(_) if node.is_manager => {}
                    Ok(own_node) => problems = cluster::problems(&[own_node], now),
                    Err(error) => problems.push(node_problem("Disconnected", &error.to_string())),
                }
                manager = node.is_manager.then_some(node);
            }
        }
        let report = tokio::time::timeout(PROXY_TIMEOUT, self.ingress.routes(true)).await;
        let hung = || {
            Error::timeout(format!(
                "the proxy did not respond within {PROXY_TIMEOUT:?}"
            ))
        };
        let routes = match report.unwrap_or_else(|_| Err(hung())) {
            Ok(report) => {
                problems.extend(crate::routes::problems(&report));
                report.routes
            }
            Err(error) => {
                // The host and the cluster each have a journal whose alerts must not resolve.
                for kind in ["route", "certificate"] {
                    problems.push(problem::unchecked(kind, false, &error));
                    if manager.is_some() {
                        problems.push(problem::unchecked(kind, true, &error));
                    }
                }
                Vec::new()
            }
        };
        let is_disconnected = problems
            .iter()
            .any(|problem| problem.status == "Disconnected");
        problems.extend(crate::duties::problems(is_disconnected));
        let all = ContainerFilter {
            all: true,
            ..ContainerFilter::default()
        };
        for container in self.host.list_containers(&all).await? {
            let mut found = host::container_problem(&container, &routes, now);
            if found.is_none() {
                let socket = self.listeners.unreachable(&container).await;
                found = socket.map(|socket| host::port_problem(&container, socket));
            }
            // A manager reports the pod instead of its containers.
            problems.extend(found.filter(|problem| !problem.cluster || manager.is_none()));
        }
        problems.extend(self.backup_problems(false).await);
        problems.extend(crate::git::problems(&*self.git, false).await);
        Ok(LocalStatus {
            name,
            problems,
            manager,
        })
    }

    /// Reads from this manager's local replica of the store.
    pub(crate) async fn cluster_problems(&self) -> Result<Vec<Problem>> {
        let (objects, mut all) = ((self.objects)().await?, Vec::new());
        let options = ListOptions {
            version: "0".into(),
            ..ListOptions::default()
        };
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
        let mut problems =
            orc_base::task::blocking(move || Ok(cluster::problems(&all, now))).await?;
        problems.extend(self.backup_problems(true).await);
        problems.extend(crate::git::problems(&*self.git, true).await);
        let volumes = tokio::time::timeout(TIMEOUT, self.volume_problems(&*objects, &options));
        match volumes.await.unwrap_or_else(|_| Err(timed_out())) {
            Ok(found) => problems.extend(found),
            Err(error) => problems
                .extend(["volume", "failover"].map(|kind| problem::unchecked(kind, true, &error))),
        }
        Ok(problems)
    }

    async fn backup_problems(&self, cluster: bool) -> Vec<Problem> {
        match self.backups.policies().await {
            Ok(policies) => policies
                .iter()
                .filter(|policy| policy.cluster == cluster)
                .filter_map(data::backup_problem)
                .collect(),
            Err(error) => vec![problem::unchecked("backup", cluster, &error)],
        }
    }

    /// This needs a quorum.
    async fn volume_problems(
        &self,
        objects: &dyn Objects,
        options: &ListOptions,
    ) -> Result<Vec<Problem>> {
        let standbys = self.membership.volumes().await?.standbys().await?;
        let mut problems = Vec::from_iter(standbys.iter().filter_map(data::standby_problem));
        problems.extend(standbys.iter().filter_map(failover::failover_problem));
        // Describing the volumes reads all pods again, and is rarely needed.
        let records = objects
            .list(&Scope::all(&PERSISTENT_VOLUME), options)
            .await?;
        if records.items.iter().any(failover::is_set_aside) {
            let volumes = self.membership.volume_copies().await?;
            problems.extend(volumes.iter().filter_map(failover::aside_problem));
        }
        Ok(problems)
    }
}
