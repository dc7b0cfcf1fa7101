//! Collects the problems of a host and of its cluster.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use orc_base::{Error, Result};
use orc_docker_api::health::Problem;
use orc_host::Host;
use orc_host::backup::Backups;
use orc_host::container::ContainerFilter;
use orc_host::ingress::LocalIngress;
use orc_host::swarm::{LocalNode, LocalState, Membership};
use orc_kube::kinds::{DAEMON_SET, DEPLOYMENT, JOB, NODE, PERSISTENT_VOLUME, POD, STATEFUL_SET};
use orc_kube::{ListOptions, Objects, Scope, Target};

use crate::{cluster, data, failover, host, problem};

const TIMEOUT: Duration = Duration::from_secs(8);

/// Returns the cluster's API, which changes with the node's role.
pub type ClusterObjects =
    Arc<dyn Fn() -> BoxFuture<'static, Result<Arc<dyn Objects>>> + Send + Sync>;

/// The daemon components that are checked for problems.
#[derive(Clone)]
pub struct Sources {
    pub host: Arc<dyn Host>,
    pub membership: Arc<dyn Membership>,
    pub ingress: Arc<dyn LocalIngress>,
    pub objects: ClusterObjects,
    pub backups: Arc<dyn Backups>,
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
    let timed_out = |_| Error::timeout(format!("the cluster did not respond within {TIMEOUT:?}"));
    Ok(tokio::time::timeout(TIMEOUT, request)
        .await
        .map_err(timed_out)??)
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
                    Ok(own_node) => problems = cluster::problems(&[own_node]),
                    Err(error) => problems.push(node_problem("Disconnected", &error.to_string())),
                }
                manager = node.is_manager.then_some(node);
            }
        }
        let report = self.ingress.routes(true).await?;
        problems.extend(crate::routes::problems(&report));
        let routes = report.routes;
        let all = ContainerFilter {
            all: true,
            ..ContainerFilter::default()
        };
        for container in self.host.list_containers(&all).await? {
            // A manager reports the pod instead of its containers.
            problems.extend(
                host::container_problem(&container, &routes)
                    .filter(|problem| !problem.cluster || manager.is_none()),
            );
        }
        let policies = self.backups.policies().await?;
        problems.extend(
            policies
                .iter()
                .filter(|policy| !policy.cluster)
                .filter_map(data::backup_problem),
        );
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
        let mut problems = orc_base::task::blocking(move || Ok(cluster::problems(&all))).await?;
        let policies = self.backups.policies().await?;
        problems.extend(
            policies
                .iter()
                .filter(|policy| policy.cluster)
                .filter_map(data::backup_problem),
        );
        // This needs a quorum, whose loss is reported by itself.
        if let Ok(Ok(standbys)) =
            tokio::time::timeout(TIMEOUT, self.membership.volumes().await?.standbys()).await
        {
            problems.extend(standbys.iter().filter_map(data::standby_problem));
            problems.extend(standbys.iter().filter_map(failover::failover_problem));
            // Describing the volumes reads all pods again, and is rarely needed.
            let records = objects
                .list(&Scope::all(&PERSISTENT_VOLUME), &options)
                .await?;
            if records.items.iter().any(failover::is_set_aside)
                && let Ok(Ok(volumes)) =
                    tokio::time::timeout(TIMEOUT, self.membership.volume_copies()).await
            {
                problems.extend(volumes.iter().filter_map(failover::aside_problem));
            }
        }
        Ok(problems)
    }
}
