//! Cleanup after a failed step.
//!
//! As in Docker Compose, created resources stay, so that `start` or the next `up` can continue. Only
//! replacements are atomic: one that has stopped the old container is completed, and one that has not is
//! removed.

use orc_host::Host;
use orc_host::ingress::replacement::{discard, final_name};

use crate::plan::{Action, HookPhase, Operation, Plan};

/// Whether a step that stops or removes the container has succeeded.
fn was_stopped(plan: &Plan, succeeded: &[bool], container: &str) -> bool {
    plan.operations().iter().any(|step| match &step.action {
        Action::StopContainer { name, .. } | Action::RemoveContainer { name, .. } => {
            succeeded[step.id] && name == container
        }
        _ => false,
    })
}

/// Whether a step still runs after another has failed, because it brings a stopped service back.
pub(crate) fn must_finish(plan: &Plan, succeeded: &[bool], step: &Operation) -> bool {
    match &step.action {
        Action::CreateContainer { name, .. }
        | Action::RemoveContainer { name, .. }
        | Action::RenameContainer { name, .. }
        | Action::StartContainer { name }
        | Action::RunHook {
            container: name,
            phase: HookPhase::PostStart,
            ..
        } => was_stopped(plan, succeeded, final_name(name)),
        _ => false,
    }
}

/// The steps that created replacements for containers which were then left untouched.
pub(crate) fn unused_replacements<'p>(plan: &'p Plan, succeeded: &[bool]) -> Vec<&'p Operation> {
    let steps = || plan.operations().iter();
    let unused: Vec<&String> = steps()
        .filter_map(|step| match &step.action {
            Action::RenameContainer { name, new_name } if !succeeded[step.id] => {
                (!was_stopped(plan, succeeded, new_name)).then_some(name)
            }
            _ => None,
        })
        .collect();
    steps()
        .filter(|step| match &step.action {
            Action::CreateContainer { name, .. } => succeeded[step.id] && unused.contains(&name),
            _ => false,
        })
        .collect()
}

/// Removes an unused replacement and the anonymous volumes that were created for it. Volumes that it
/// inherited are mounted by name, and stay.
pub(crate) async fn remove(host: &dyn Host, container: &str) -> bool {
    discard(host, container).await
        .inspect_err(|error| tracing::warn!(%error, container, "failed to remove an unused replacement container"))
        .is_ok()
}

/// Recreates networks that were removed and not replaced, so that their containers can start.
pub(crate) async fn restore_networks(plan: &Plan, host: &dyn Host) {
    for spec in &plan.replaced_networks {
        // The name may also be the ID prefix of another network.
        let found = host.inspect_network(&spec.name).await;
        if !found.is_ok_and(|network| network.spec.name == spec.name)
            && let Err(error) = host.create_network(spec).await
        {
            tracing::warn!(%error, network = spec.name, "failed to restore a network");
        }
    }
}
