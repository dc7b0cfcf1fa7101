//! Plans the next step of a canary update whose client has disconnected. No I/O.
//!
//! See [`orc_host::ingress::replacement`]. Each step is derived from the containers, so a restarted daemon
//! can continue.

use orc_host::container::{Container, HealthStatus, State};
use orc_host::ingress::CanaryState;
use orc_host::ingress::replacement::{LABEL, RESUMABLE, final_name, is_pending, replaces};

use crate::local::containers::{is_proven, version};

/// Containers are identified by ID.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Removes these replacements.
    RollBack {
        replacements: Vec<String>,
        reason: String,
    },
    /// Starts the next replacement.
    Start(String),
    /// Removes a replica whose replacement is ready.
    Retire(String),
    /// Gives a replacement its final name.
    Rename(String, String),
}

/// `None` if there is nothing to do but wait. `containers` all belong to one service.
pub(super) fn next_step(containers: &[&Container], canary: Option<&CanaryState>) -> Option<Step> {
    let mut pairs = Vec::new();
    for new in containers.iter().filter(|container| is_pending(container)) {
        let Some(old) = containers.iter().find(|old| replaces(new, old)) else {
            return Some(Step::Rename(
                new.id.clone(),
                final_name(&new.name).to_owned(),
            ));
        };
        pairs.push((*new, *old));
    }
    let (new, old) = *pairs.iter().min_by_key(|(new, _)| !new.state.is_active())?;
    let roll_back = |reason: &str| {
        let replacements = pairs.iter().map(|(new, _)| new.id.clone()).collect();
        Some(Step::RollBack {
            replacements,
            reason: reason.to_owned(),
        })
    };
    if let Some(reason) = pairs.iter().find_map(|(new, _)| failure(new)) {
        return roll_back(reason);
    }
    let has_passed = canary == Some(&CanaryState::Promoted)
        || containers.iter().any(|container| {
            !is_pending(container) && is_proven(container) && version(container) == version(new)
        });
    let is_resumable = new
        .spec
        .labels
        .get(LABEL)
        .is_some_and(|mode| mode == RESUMABLE);
    match canary {
        Some(CanaryState::Failed(reason)) => roll_back(reason),
        _ if !is_resumable && old.state.is_active() => {
            roll_back("the service has hooks, which need the client")
        }
        _ if !new.state.is_active() && has_passed => Some(Step::Start(new.id.clone())),
        _ if !new.state.is_active() => roll_back("it was not started"),
        Some(CanaryState::Testing(_)) if !has_passed => None,
        // Without a canary analysis no older version is running: the client disconnected after stopping the
        // last old replica.
        _ => is_proven(new).then(|| Step::Retire(old.id.clone())),
    }
}

fn failure(container: &Container) -> Option<&'static str> {
    // A container that is waiting to be started after a reboot has not been restarted yet.
    if container.restart_count > 0
        || matches!(
            container.state,
            State::Exited { .. } | State::Created { exit: Some(_) }
        )
    {
        return Some("it exited");
    }
    let health = container.health.as_ref()?;
    (health.status == HealthStatus::Unhealthy).then_some("it is unhealthy")
}
