//! A watched project on the cluster: its containers are those of its tasks, on whichever node, and a rebuild is an
//! update that rolls.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use orc_base::Result;
use orc_compose::plan::{Build, Goal, Up};
use orc_host::stop::StopOptions;
use orc_host::stream::Stream;
use orc_host::swarm::{Membership, TaskState};

use crate::execute::Work;
use crate::stack::services;
use crate::watch::stage::{Rebuilds, Replica, Stage, with_followers};

/// Between two looks for new tasks.
const BETWEEN_LOOKS: Duration = Duration::from_millis(500);

/// A project on the cluster.
pub struct OnCluster<'a> {
    work: Work<'a>,
    up: Up,
    prune: bool,
}

impl<'a> OnCluster<'a> {
    /// `up` says how the project was deployed.
    pub fn new(work: &Work<'a>, up: Up, rebuilds: Rebuilds) -> Self {
        Self {
            work: Work {
                options: rebuilds.options(work.options),
                ..work.clone()
            },
            up,
            prune: rebuilds.prune,
        }
    }
}

impl Stage for OnCluster<'_> {
    async fn replicas(&self) -> Result<Vec<Replica>> {
        replicas(
            self.work.session.membership().await?,
            self.work.project.name.clone(),
        )
        .await
    }

    async fn starts(&self) -> Result<Stream<Replica>> {
        let whose = (
            self.work.session.membership().await?,
            self.work.project.name.clone(),
        );
        let looks = stream::repeat(whose).then(|(membership, project)| async move {
            tokio::time::sleep(BETWEEN_LOOKS).await;
            match replicas(membership.clone(), project).await {
                Ok(all) => Ok(all),
                // The cluster may be choosing a leader: only the end of this machine's daemon is the end.
                Err(_) => membership.state().await.map(|_| Vec::new()),
            }
        });
        Ok(looks
            .map_ok(|all| stream::iter(all).map(Ok))
            .try_flatten()
            .boxed())
    }

    async fn rebuild(&self, services: &BTreeSet<String>) -> Result<bool> {
        let work = &self.work;
        let _lock = work.lock().await?;
        let build = Goal::Build(Build {
            services: services.iter().cloned().collect(),
            ..Build::default()
        });
        work.reach(&build, "build").await?;
        let up = Up {
            services: services.iter().cloned().collect(),
            scale: self.up.scale.clone(),
            no_deps: true,
            refreshed: true,
            ..Up::default()
        };
        // Nothing is awaited: the next change may be what repairs an update that is stuck.
        let plan = work
            .plan(&Goal::Up(up))
            .await?
            .filter(|action| action.verb() != "wait");
        work.carry_out(&plan, "up").await?;
        if self.prune {
            crate::files::collect(work).await;
        }
        Ok(!plan.is_empty())
    }

    async fn restart(&self, services: &BTreeSet<String>) -> Result<()> {
        let (host, replicas) = (self.work.session.host().await?, self.replicas().await?);
        for service in with_followers(self.work.project, services) {
            for replica in replicas.iter().filter(|one| one.service == service) {
                host.restart_container(&replica.id, &StopOptions::default())
                    .await?;
            }
        }
        Ok(())
    }
}

/// The containers that run and are to go on: one that has ended is replaced by its node.
async fn replicas(membership: Arc<dyn Membership>, project: String) -> Result<Vec<Replica>> {
    let services = services::list(&*membership, &project).await?;
    let mut tasks = membership.services().await?.list_tasks().await?;
    tasks.retain(|task| {
        let runs = matches!(task.state, TaskState::Starting | TaskState::Running);
        runs && task.desired != TaskState::Shutdown && !task.container.is_empty()
    });
    let replicas = tasks.into_iter().filter_map(|task| {
        let service = services.iter().find(|one| one.id == task.service)?;
        let service = services::short_name(&service.spec.name, &project);
        Some(Replica {
            id: task.container,
            name: format!("{service}.{}", task.slot),
            service: service.to_owned(),
            runs: true,
        })
    });
    let mut replicas: Vec<Replica> = replicas.collect();
    replicas.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(replicas)
}
