//! Finds the engine container or sandbox that a request refers to. The engine is queried each time, so this
//! works while the API is unreachable and before the agent has loaded its pods.

use k8s_openapi::api::core::v1::Pod;
use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::container::sandbox::Sandbox;
use orc_kube::Object;
use orc_kube::streams::ContainerTarget;

use crate::attempt::{Attempt, AttemptState};
use crate::naming;

/// The attempts of the target container, oldest first.
pub(crate) async fn attempts(host: &dyn Host, target: &ContainerTarget) -> Result<Vec<Attempt>> {
    let filter = ContainerFilter::labelled(naming::UID, target.pod.uid());
    let all = host.list_containers(&filter).await?;
    let mut matching: Vec<Attempt> = all
        .iter()
        .filter_map(Attempt::from_container)
        .filter(|attempt| attempt.meta.container == target.container)
        .collect();
    matching.sort_by_key(|attempt| attempt.meta.restart_count);
    Ok(matching)
}

/// The running attempt.
pub(crate) async fn running(host: &dyn Host, target: &ContainerTarget) -> Result<Attempt> {
    let attempts = attempts(host, target).await?;
    let running = attempts.into_iter().rfind(Attempt::is_running);
    running.ok_or_else(|| not_running(target))
}

/// The most recently started attempt, whether or not it is still running.
pub(crate) async fn started(host: &dyn Host, target: &ContainerTarget) -> Result<Attempt> {
    let attempts = attempts(host, target).await?;
    let started = attempts
        .into_iter()
        .rfind(|attempt| attempt.state != AttemptState::Created);
    started.ok_or_else(|| not_running(target))
}

fn not_running(target: &ContainerTarget) -> Error {
    let (container, pod) = (&target.container, target.pod.name());
    Error::not_found(format!(
        "container {container:?} in pod {pod:?} is not running"
    ))
}

pub(crate) async fn sandbox(host: &dyn Host, pod: &Object) -> Result<Sandbox> {
    let name = naming::sandbox_name(&pod.to::<Pod>()?);
    let all = host.list_sandboxes().await?;
    let mut all = all.into_iter();
    all.find(|sandbox| sandbox.spec.name == name)
        .ok_or_else(|| Error::not_found(format!("pod {:?} is not running", pod.name())))
}
