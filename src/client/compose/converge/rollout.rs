//! Decides whether a service on a cluster has reached the state that a plan waits for. Performs no I/O.

use orc_host::container::RestartPolicy;
use orc_host::swarm::{Service, ServiceMode, Task, TaskState, UpdateState};

use crate::converge::swarm::{self, RolloutStatus};
use crate::plan::WaitCondition;
use crate::plan::cluster_action::ServiceWait;
use crate::state::deployed::{
    Deployed, has_canary, is_idle, is_unhealthy, is_unreachable, start_error, update_state,
};

/// Returns the rollout state, and the replica that best explains it. An early probe counts if the wait allows that and
/// `others_are_ready`.
pub(crate) fn evaluate<'d>(
    deployed: &'d Deployed,
    service: &'d Service,
    wait: &ServiceWait,
    others_are_ready: bool,
) -> (RolloutStatus, Option<&'d Task>) {
    if wait.swarm_semantics {
        return (swarm::outcome(service, &deployed.tasks, wait.updated), None);
    }
    if service.spec.is_scheduled() || is_idle(service) {
        return (RolloutStatus::Reached, None);
    }
    if let Some(reason) = service.blocked_update() {
        return (RolloutStatus::Waiting(reason.to_owned()), None);
    }
    let (current, outdated): (Vec<&Task>, Vec<&Task>) = deployed
        .replicas(service)
        .into_iter()
        .partition(|task| task.is_current);
    let condition = match wait.until {
        Some(WaitCondition::Ready) if service.spec.mode.is_job() => Some(WaitCondition::Completed),
        condition => condition,
    };
    let accepts_early = condition.is_none() || wait.early.is_some() && others_are_ready;
    let (done, pending): (Vec<&Task>, Vec<&Task>) = current.iter().partition(|task| {
        has_reached(task, condition) && (accepts_early || !task.is_health_early())
    });
    let failed = pending
        .iter()
        .copied()
        .find(|task| has_failed(deployed, service, task, wait));
    let erroring = current
        .iter()
        .copied()
        .find(|task| !task.error.is_empty() || has_crashed(deployed, task));
    let started = pending
        .iter()
        .copied()
        .find(|task| task.state == TaskState::Starting || task.is_health_early());
    // In its slot, a task that has ended gives way to the one that it was to replace.
    let ended = || {
        deployed
            .tasks
            .iter()
            .find(|task| {
                task.service == service.id && task.is_current && task.state == TaskState::Failed
            })
            .filter(|_| !outdated.is_empty())
    };
    let suspect = failed.or(erroring).or(started).or_else(ended);
    let desired = match service.spec.mode {
        ServiceMode::Replicated(count) => count,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Global | ServiceMode::GlobalJob => {
            (service.desired + service.completed).max(1)
        }
    };
    let count = format!(
        "{} of {desired} {}",
        done.len(),
        condition.map_or("started", WaitCondition::as_str)
    );
    // Without `update_config` or a canary, an update is not monitored on a single host either.
    let is_monitored = service.spec.update.is_some() || has_canary(service);
    let is_partial = !outdated.is_empty() || (current.len() as u64) < desired;
    let message = || {
        service
            .update
            .iter()
            .map(|update| update.message.clone())
            .collect::<String>()
    };
    let terminating = deployed
        .active_tasks(service)
        .filter(|task| task.desired == TaskState::Shutdown && !is_unreachable(task));
    let surplus = terminating.count() + outdated.len();
    let is_scaling_down = matches!(service.spec.mode, ServiceMode::Replicated(_))
        && current
            .iter()
            .filter(|task| task.desired != TaskState::Shutdown)
            .count() as u64
            > desired;
    let state = match update_state(service) {
        Some(UpdateState::RollbackStarted) => {
            return (
                RolloutStatus::Waiting("a rollback in progress".into()),
                None,
            );
        }
        Some(UpdateState::RollbackCompleted) if wait.updated => {
            return (
                RolloutStatus::Failed(format!("the update was rolled back ({})", message())),
                None,
            );
        }
        Some(UpdateState::Paused | UpdateState::RollbackPaused) if is_monitored || is_partial => {
            RolloutStatus::Failed(message())
        }
        Some(UpdateState::Updating) if is_monitored => {
            RolloutStatus::Waiting(format!("{count}, update in progress"))
        }
        // The tasks of a completed job may have been removed with their node.
        _ if service.spec.mode.is_job() && service.completed >= desired => RolloutStatus::Reached,
        // A rollout continues only once the new replicas are ready.
        _ if failed.is_some()
            || !outdated.is_empty() && current.iter().any(|task| is_unhealthy(task)) =>
        {
            RolloutStatus::Failed(count)
        }
        _ if (done.len() as u64) < desired || !pending.is_empty() || is_scaling_down => {
            RolloutStatus::Waiting(count)
        }
        _ if surplus > 0 => RolloutStatus::Waiting(format!("{surplus} shutting down")),
        _ => RolloutStatus::Reached,
    };
    (state, suspect)
}

/// A replica on a node that is down, if the service lacks only such replicas.
pub(crate) fn stranded<'d>(deployed: &'d Deployed, service: &'d Service) -> Option<&'d Task> {
    let mut missing = deployed.replicas(service);
    missing.retain(|task| !has_reached(task, Some(WaitCondition::Ready)));
    missing
        .first()
        .copied()
        .filter(|_| missing.iter().all(|task| is_unreachable(task)))
}

fn has_reached(task: &Task, condition: Option<WaitCondition>) -> bool {
    match condition {
        None => {
            task.state >= TaskState::Starting
                && task.state != TaskState::Rejected
                && start_error(task).is_none()
        }
        Some(WaitCondition::Healthy) => task.state == TaskState::Running,
        Some(WaitCondition::Completed) => task.state == TaskState::Complete,
        Some(WaitCondition::Ready) => {
            matches!(task.state, TaskState::Running | TaskState::Complete)
        }
    }
}

/// Whether a replica that is not in the awaited state has failed, or would count as failed on a single host.
fn has_failed(deployed: &Deployed, service: &Service, task: &Task, wait: &ServiceWait) -> bool {
    match task.state {
        TaskState::Failed
            if matches!(service.spec.mode, ServiceMode::ReplicatedJob { .. }) && wait.restarts =>
        {
            let attempts = earlier_failures(deployed, task).count();
            let container = &service.spec.task.container;
            let retries = match container.restart {
                RestartPolicy::No => Some(0),
                RestartPolicy::OnFailure { max_retries } => max_retries
                    .or(container.restart_pace.max_attempts)
                    .filter(|count| *count > 0),
                RestartPolicy::Always | RestartPolicy::UnlessStopped => None,
            };
            retries.is_some_and(|retries| attempts > retries as usize)
        }
        TaskState::Starting => {
            let is_down = task.exit_code.is_some_and(|code| code != 0);
            is_unhealthy(task) || start_error(task).is_some() || is_down && !wait.restarts
        }
        state => state > TaskState::Running,
    }
}

fn has_crashed(deployed: &Deployed, task: &Task) -> bool {
    earlier_failures(deployed, task).next().is_some()
}

/// The failed runs of the current version in a task's slot.
fn earlier_failures<'d>(deployed: &'d Deployed, task: &'d Task) -> impl Iterator<Item = &'d Task> {
    deployed.tasks.iter().filter(|other| {
        other.is_current
            && other.state == TaskState::Failed
            && (&other.service, other.slot) == (&task.service, task.slot)
    })
}
