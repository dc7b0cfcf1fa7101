//! Finds out whether the containers that Docker's timing gives a head start are ready. See [`crate::plan::early`].

use std::collections::BTreeMap;

use orc_base::Kind;
use orc_host::Host;
use parking_lot::Mutex;

use crate::plan::{Operation, Plan, head_start};
use crate::state::deployed::Deployed;
use crate::state::task_containers;

/// The steps of a plan that have started something, and whether that has been seen ready.
#[derive(Default)]
pub(super) struct Starts(Mutex<BTreeMap<usize, bool>>);

impl Starts {
    /// Records that `step` has succeeded. Until then, its name may be that of the container that it replaces.
    pub(super) fn record(&self, step: &Operation) {
        if head_start::started(&step.action).is_some() {
            self.0.lock().insert(step.id, false);
        }
    }
}

/// What one wait needs besides an early probe.
pub(crate) struct HeadStart<'a> {
    pub(super) plan: &'a Plan,
    pub(super) wait: &'a Operation,
    pub(super) starts: &'a Starts,
}

impl HeadStart<'_> {
    /// `cluster` has the tasks, for a plan of cluster steps.
    pub(super) async fn is_over(&self, host: &dyn Host, cluster: Option<&Deployed>) -> bool {
        for step in head_start::steps(self.plan, self.wait) {
            let name = head_start::started(&step.action).unwrap_or_default();
            let known = self.starts.0.lock().get(&step.id).copied();
            let is_ready = match (known, cluster) {
                (None | Some(true), _) => known.is_some(),
                (_, Some(deployed)) => is_service_ready(host, deployed, name).await,
                (_, None) => match host.inspect_container(name).await {
                    Ok(container) => head_start::is_ready(&container),
                    // The plan has removed a hook's container, or has renamed one that it found ready.
                    Err(error) => error.kind() == Kind::NotFound,
                },
            };
            if !is_ready {
                return false;
            }
            self.starts.0.lock().insert(step.id, true);
        }
        true
    }
}

async fn is_service_ready(host: &dyn Host, deployed: &Deployed, name: &str) -> bool {
    let Some(service) = deployed.service(name) else {
        return false;
    };
    let replicas = deployed.replicas(service);
    if service.spec.is_scheduled() {
        return true;
    } else if (replicas.len() as u64) < service.desired
        || replicas.iter().any(|task| !task.is_current)
    {
        return false;
    }
    let reported = replicas
        .iter()
        .map(|task| task_containers::from_task(deployed, service, task));
    let containers = task_containers::inspect_all(host, reported.collect()).await;
    containers.iter().all(head_start::is_ready)
}
