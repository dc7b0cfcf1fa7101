//! The watch backend for a project on this host. Rebuilds and restarts are ordinary jobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt};
use orc_base::{Kind, Result};
use orc_compose::job::request::Change;
use orc_compose::plan::{BuildPolicy, PullPolicy, Recreate, Restart, Up};
use orc_compose::state::{labels, names};
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter, State};
use orc_host::event::{EventFilter, Subject};
use orc_host::stream::Stream;

use crate::context::ProjectContext;
use crate::watch::backend::{Backend, RebuildOptions, Replica, rebuild, with_dependents};

#[derive(Clone)]
pub struct HostBackend<'a> {
    context: ProjectContext<'a>,
    up: Up,
    prune: bool,
}

impl<'a> HostBackend<'a> {
    /// `up` holds the options for recreating containers.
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

impl Backend for HostBackend<'_> {
    async fn replicas(&self) -> Result<Vec<Replica>> {
        let filter = ContainerFilter::labelled(labels::PROJECT, &self.context.project.name);
        let mut containers = self.context.host.list_containers(&filter).await?;
        containers.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(containers.iter().filter_map(replica).collect())
    }

    async fn watch_starts(&self) -> Result<Stream<Replica>> {
        let filter = EventFilter {
            subjects: vec![Subject::Container],
            actions: vec!["start".into()],
            labels: vec![(
                labels::PROJECT.into(),
                Some(self.context.project.name.clone()),
            )],
            ..EventFilter::default()
        };
        let (events, host) = (
            self.context.host.events(filter).await?,
            Arc::clone(&self.context.host),
        );
        let started = events.try_filter_map(move |event| find(Arc::clone(&host), event.id));
        Ok(started.boxed())
    }

    async fn rebuild(&self, services: &BTreeSet<String>) -> Result<bool> {
        let up = Up {
            services: with_dependents(self.context.project, services),
            no_deps: true,
            recreate: Recreate::Diverged,
            pull: Some(PullPolicy::Never),
            build: BuildPolicy::Never,
            refreshed: true,
            remove_orphans: false,
            start: true,
            wait: false,
            ..self.up.clone()
        };
        rebuild(&self.context, services, up, self.prune).await
    }

    async fn restart(&self, services: &BTreeSet<String>) -> Result<()> {
        let change = Change::Restart(Restart {
            services: services.iter().cloned().collect(),
            timeout: self.up.timeout,
            no_deps: false,
        });
        self.context.submit(change).await.map(drop)
    }
}

/// `None` if the container has already been removed.
async fn find(host: Arc<dyn Host>, id: String) -> Result<Option<Replica>> {
    match host.inspect_container(&id).await {
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        found => Ok(replica(&found?)),
    }
}

/// `None` for a one-off container, or one that is being removed.
fn replica(container: &Container) -> Option<Replica> {
    let project = container.labels.get(labels::PROJECT)?;
    let is_replica = !names::is_one_off(container) && !matches!(container.state, State::Removing);
    is_replica.then(|| Replica {
        id: container.id.clone(),
        name: names::display(container, project),
        service: names::service(container).to_owned(),
        is_running: container.state.is_running(),
    })
}
