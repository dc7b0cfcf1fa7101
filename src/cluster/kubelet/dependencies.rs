//! Applies Compose's `depends_on` to the tasks that a node finds stopped after a boot, as the engine does on one host.
//!
//! The scheduler holds back only new pods. The API's status of this node's pods is from before the boot, so their
//! workers are asked. A node may not read the pods of others, so it judges those by their EndpointSlices.

use std::sync::Arc;
use std::time::Duration;

use orc_kube::annotation::or_warn;
use orc_kube::kinds::ENDPOINT_SLICE;
use orc_kube::{LabelSelector, ListOptions, Scope};
use orc_reconcile::object::ResourceExt;
use orc_swarm::depends_on::{Condition, Dependency};
use orc_swarm::keys::{SERVICE, START_AFTER};
use orc_swarm::names::{service_label, service_of};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::desired::{DesiredPod, Role};
use crate::lifecycle::sync::has_started;
use crate::pod_state::PodState;
use crate::shared::Shared;
use crate::snapshot::Progress;

/// After this time, a task starts although a dependency is not ready.
const BOOT_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const API_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a pod that the agent sees for the first time has to [`wait`].
pub(crate) fn must_wait(state: &PodState, desired: &DesiredPod) -> bool {
    START_AFTER.is_set(&desired.pod)
        && !state.attempts.is_empty()
        && progress(state, desired) == Progress::Starting
}

pub(crate) fn progress(state: &PodState, desired: &DesiredPod) -> Progress {
    let main = desired.with_role(Role::Main).next();
    match main.and_then(|main| Some((main, state.running_attempt(main)?))) {
        _ if matches!(desired.phase(), "Succeeded" | "Failed") || desired.pod.is_terminating() => {
            Progress::Stopped
        }
        Some((main, attempt)) if has_started(state, main, attempt) => Progress::Healthy,
        Some(_) => Progress::Running,
        None => Progress::Starting,
    }
}

/// Waits while dependencies are still starting. A dependency that will stay stopped is not waited for.
pub(crate) async fn wait(shared: Arc<Shared>, desired: Arc<DesiredPod>) {
    let pod = &desired.pod;
    let all_met = async {
        // Lets the other workers publish their pods.
        sleep(POLL_INTERVAL).await;
        for dependency in or_warn(START_AFTER.get(pod)).unwrap_or_default() {
            let mut message = Some(format!("Waiting for {}", dependency.describe()));
            while is_starting(&shared, pod.namespace(), &dependency).await {
                if let Some(message) = message.take() {
                    shared.record_event(pod, false, "DependsOn", message);
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    };
    if timeout(BOOT_TIMEOUT, all_met).await.is_err() {
        let message = format!(
            "Starting although its dependencies are not ready after {}s",
            BOOT_TIMEOUT.as_secs()
        );
        shared.record_event(pod, true, "DependsOn", message);
    }
}

async fn is_starting(shared: &Shared, namespace: &str, dependency: &Dependency) -> bool {
    // Containers must be able to start without a manager.
    let endpoints = endpoints(shared, namespace, &dependency.service)
        .await
        .unwrap_or_default();
    let pods = shared.pods();
    let local = pods.values().filter(|other| {
        let pod = &other.desired.pod;
        pod.namespace() == namespace
            && service_of(&pod.metadata) == Some(dependency.service.as_str())
    });
    let others = endpoints.iter().filter_map(|endpoint| {
        if pods.contains_key(endpoint["targetRef"]["uid"].as_str()?)
            || endpoint["conditions"]["terminating"] == true
        {
            None
        } else if endpoint["nodeName"] == shared.deps.node {
            Some(Progress::Starting)
        } else if endpoint["conditions"]["ready"] == true {
            Some(Progress::Healthy)
        } else {
            Some(Progress::Running)
        }
    });
    match local.map(|other| other.progress).chain(others).max() {
        None | Some(Progress::Stopped) => false,
        Some(Progress::Starting) => true,
        Some(Progress::Running) => dependency.condition != Condition::Started,
        Some(Progress::Healthy) => dependency.condition == Condition::Completed,
    }
}

async fn endpoints(shared: &Shared, namespace: &str, service: &str) -> Option<Vec<Value>> {
    let options = ListOptions {
        labels: LabelSelector::parse(&format!("{SERVICE}={}", service_label(service))).ok()?,
        ..ListOptions::default()
    };
    let scope = Scope::namespaced(&ENDPOINT_SLICE, namespace);
    let listed = timeout(API_TIMEOUT, shared.deps.objects.list(&scope, &options)).await;
    let slices = listed.ok()?.ok()?.items;
    Some(
        slices
            .iter()
            .flat_map(|slice| slice.list(&["endpoints"]))
            .cloned()
            .collect(),
    )
}
