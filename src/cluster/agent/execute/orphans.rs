//! Keeps a container from starting on a volume that an orphan still writes to.
//!
//! An orphan is a running container whose pod the cluster does not have, after a restore or a forced deletion.
//! The agent stops it, but the scheduler cannot wait for that.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::container::{ContainerFilter, ContainerSpec};
use orc_host::swarm::volumes::local_volume;
use orc_kube::kinds::POD;
use orc_kube::pod_rules::is_static;
use orc_kube::{FieldSelector, ListOptions, Scope};
use tokio::time::{Instant, sleep, timeout};

use crate::agent::execute::run::Job;
use crate::agent::marks::{self, UID};

const TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(250);

/// `Conflict` if an orphan does not release the container's volumes in time.
pub(super) async fn wait(job: &Job, spec: &ContainerSpec) -> Result<()> {
    let own = marks::volume_name(&job.uid, "");
    let filter = ContainerFilter {
        volumes: spec
            .mounts
            .iter()
            .filter_map(local_volume)
            .filter(|name| !name.starts_with(&own))
            .map(str::to_owned)
            .collect(),
        ..ContainerFilter::default()
    };
    let deadline = Instant::now() + TIMEOUT;
    while !filter.volumes.is_empty()
        && let Some(name) = find(job, &filter).await?
    {
        if Instant::now() >= deadline {
            return Err(Error::conflict(format!(
                "waiting for container {name} to release its volumes"
            )));
        }
        sleep(POLL).await;
    }
    Ok(())
}

async fn find(job: &Job, filter: &ContainerFilter) -> Result<Option<String>> {
    let parts = &job.shared.parts;
    let mut others = parts.host.list_containers(filter).await?;
    others.retain(|one| {
        one.spec
            .labels
            .get(UID)
            .is_some_and(|uid| *uid != job.uid && !is_static(uid))
    });
    if others.is_empty() {
        return Ok(None);
    }
    let options = ListOptions {
        fields: FieldSelector::equal("spec.nodeName", &parts.node),
        ..ListOptions::default()
    };
    // Replicas that share a volume must be able to restart without a manager.
    let Ok(Ok(pods)) = timeout(TIMEOUT, parts.objects.list(&Scope::all(&POD), &options)).await
    else {
        return Ok(None);
    };
    others.retain(|one| {
        pods.items
            .iter()
            .all(|pod| pod.uid() != one.spec.labels[UID])
    });
    Ok(others.pop().map(|container| container.name))
}
