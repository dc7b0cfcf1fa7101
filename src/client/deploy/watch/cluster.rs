//! The watch backend for a project on a cluster. Its containers are those of its tasks, on any node, and a
//! rebuild is a rolling update.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use orc_base::Result;
use orc_compose::plan::Up;
use orc_host::container::stop::StopOptions;
use orc_host::stream::Stream;
use orc_host::swarm::{Membership, TaskState};

use crate::context::ProjectContext;
use crate::stack::services;
use crate::watch::backend::{Backend, RebuildOptions, Replica, rebuild, with_dependents};

/// How often to poll for new tasks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct ClusterBackend<'a> {
    context: ProjectContext<'a>,
    up: Up,
    prune: bool,
}

impl<'a> ClusterBackend<'a> {
    /// `up` holds the options that the project was deployed with.
    pub fn new(context: &ProjectContext<'a>, up: Up, rebuilds: RebuildOptions) -> Self {
        Self {
            context: ProjectContext {
                options: rebuilds.run_options(context.options),
                ..context.clone()
            },
            up,
            prune: rebuilds.prune,
        }
    }
}

impl Backend for ClusterBackend<'_> {
    async fn replicas(&self) -> Result<Vec<Replica>> {
        replicas(
            self.context.connection.membership().await?,
            self.context.project.name.clone(),
        )
        .await
    }

    async fn watch_starts(&self) -> Result<Stream<Replica>> {
        let source = (
            self.context.connection.membership().await?,
            self.context.project.name.clone(),
        );
        let polls = stream::repeat(source).then(|(membership, project)| async move {
            tokio::time::sleep(POLL_INTERVAL).await;
            match replicas(membership.clone(), project).await {
                Ok(all) => Ok(all),
                // The cluster may be electing a leader, so fail only if the local daemon is gone.
                Err(_) => membership.state().await.map(|_| Vec::new()),
            }
        });
        Ok(polls
            .map_ok(|all| stream::iter(all).map(Ok))
            .try_flatten()
            .boxed())
    }

    async fn rebuild(&self, services: &BTreeSet<String>) -> Result<bool> {
        let up = Up {
            services: services.iter().cloned().collect(),
            scale: self.up.scale.clone(),
            no_deps: true,
            refreshed: true,
            ..Up::default()
        };
        rebuild(&self.context, services, up, self.prune).await
    }

    async fn restart(&self, services: &BTreeSet<String>) -> Result<()> {
        let (host, replicas) = (
            self.context.connection.host().await?,
            self.replicas().await?,
        );
        for service in with_dependents(self.context.project, services) {
            for replica in replicas
                .iter()
                .filter(|candidate| candidate.service == service)
            {
                host.restart_container(&replica.id, &StopOptions::default())
                    .await?;
            }
        }
        Ok(())
    }
}

/// The running containers that are not being shut down. A container that has exited is replaced by its node.
async fn replicas(membership: Arc<dyn Membership>, project: String) -> Result<Vec<Replica>> {
    let services = services::list(&*membership, &project).await?;
    let mut tasks = membership.services().await?.list_tasks().await?;
    tasks.retain(|task| {
        let is_running = matches!(task.state, TaskState::Starting | TaskState::Running);
        is_running && task.desired != TaskState::Shutdown && !task.container.is_empty()
    });
    let replicas = tasks.into_iter().filter_map(|task| {
        let service = services
            .iter()
            .find(|candidate| candidate.id == task.service)?;
        let service = services::short_name(&service.spec.name, &project);
        Some(Replica {
            id: task.container,
            name: format!("{service}.{}", task.slot),
            service: service.to_owned(),
            is_running: true,
        })
    });
    let mut replicas: Vec<Replica> = replicas.collect();
    replicas.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(replicas)
}
