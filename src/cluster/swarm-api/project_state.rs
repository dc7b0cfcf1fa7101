//! Reads and watches one project, at a cost that does not depend on the rest of the cluster.

use futures_util::{StreamExt, stream};
use orc_base::{Error, Result};
use orc_host::stream::Stream;
use orc_host::swarm::{ProjectState, STACK};
use orc_kube::kinds::{POD, REPLICA_SET};
use orc_kube::{Objects, Scope, WatchOptions};
use orc_swarm::names::label;

use crate::read::service_groups_in;
use crate::tasks::{Pods, with_job_counts};
use crate::view::WORKLOAD_KINDS;

/// So many changes that are pending together are reported as one.
const MAX_BATCH: usize = 1024;

pub(super) async fn read(objects: &dyn Objects, project: &str) -> Result<ProjectState> {
    let mut groups = service_groups_in(objects, Some(&label(project))).await?;
    groups.retain(|group| {
        group
            .service
            .spec
            .labels
            .get(STACK)
            .is_some_and(|stack| stack == project)
    });
    if groups.is_empty() {
        return Ok(ProjectState::default());
    }
    let pods = Pods::of(objects, with_job_counts(objects, groups).await?).await?;
    Ok(ProjectState {
        tasks: pods.tasks(),
        services: pods.groups.into_iter().map(|group| group.service).collect(),
    })
}

pub(super) async fn watch(objects: &dyn Objects, project: &str) -> Result<Stream<()>> {
    let mut watches = Vec::new();
    for kind in WORKLOAD_KINDS.into_iter().chain([&REPLICA_SET, &POD]) {
        let events = objects
            .watch(
                &Scope::namespaced(kind, &label(project)),
                &WatchOptions::default(),
            )
            .await?;
        let end = stream::iter([Err(Error::unavailable("the watch has ended"))]);
        watches.push(
            events
                .map(|event| event.map(drop).map_err(Error::from))
                .chain(end)
                .boxed(),
        );
    }
    Ok(stream::select_all(watches)
        .ready_chunks(MAX_BATCH)
        .map(Result::from_iter)
        .boxed())
}
