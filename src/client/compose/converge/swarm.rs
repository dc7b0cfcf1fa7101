//! Decides whether a service has converged, as Swarm's client does: it waits on while tasks fail and restart.

use orc_host::swarm::{Service, ServiceMode, Task, TaskState, UpdateState};

/// The progress of a service toward a wait condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutStatus {
    /// The condition is met.
    Reached,
    /// The condition is not met yet, for the given reason.
    Waiting(String),
    /// The condition will not be met, for the given reason.
    Failed(String),
}

/// Whether every task is running, and healthy if it has a healthcheck, or a job has completed.
pub fn progress(service: &Service, tasks: &[Task]) -> RolloutStatus {
    if service.spec.is_scheduled() {
        return RolloutStatus::Reached;
    }
    let current: Vec<&Task> = tasks
        .iter()
        .filter(|task| task.service == service.id && task.is_current)
        .collect();
    let state = service.update.as_ref().map(|update| update.state);
    if let (Some(UpdateState::Paused | UpdateState::RollbackPaused), Some(update)) =
        (state, &service.update)
    {
        return RolloutStatus::Failed(format!("update paused: {}", update.message));
    }
    if let Some(reason) = service.blocked_update() {
        return RolloutStatus::Waiting(reason.to_owned());
    }
    let is_updating = matches!(
        state,
        Some(UpdateState::Updating | UpdateState::RollbackStarted)
    );
    // During an update, its failure policy decides what a rejected task means.
    let mut rejected = current
        .iter()
        .filter(|task| task.state == TaskState::Rejected);
    if let Some(task) = rejected.next().filter(|_| !is_updating) {
        return RolloutStatus::Failed(task_status(task));
    }
    let is_global = matches!(
        service.spec.mode,
        ServiceMode::Global | ServiceMode::GlobalJob
    );
    if is_global && current.is_empty() {
        return RolloutStatus::Waiting("no tasks on any node".to_owned());
    }
    let wanted = service.desired;
    let is_job = service.spec.mode.is_job();
    let failed = current.iter().find(|task| task.state == TaskState::Failed);
    if is_job {
        let total = match service.spec.mode {
            ServiceMode::ReplicatedJob { completions, .. } => completions,
            _ => wanted + service.completed,
        };
        return match (service.completed >= total, failed) {
            (true, _) => RolloutStatus::Reached,
            (false, Some(task)) if task.desired >= TaskState::Complete => {
                RolloutStatus::Failed(task_status(task))
            }
            (false, _) => waiting_with_detail(
                &current,
                format!("{} of {total} completed", service.completed),
            ),
        };
    }
    let completed = current
        .iter()
        .filter(|task| task.state == TaskState::Complete);
    let count = service.running + completed.count() as u64;
    // After scaling down, the surplus tasks must be gone.
    if count == wanted && !is_updating {
        RolloutStatus::Reached
    } else {
        waiting_with_detail(&current, format!("{count} of {wanted} running"))
    }
}

/// Like [`progress`], but it also waits for old tasks to shut down, and the rollback of a service that was `updated` is a
/// failure.
pub(super) fn outcome(service: &Service, tasks: &[Task], updated: bool) -> RolloutStatus {
    if let Some(update) = &service.update
        && update.state == UpdateState::RollbackCompleted
        && updated
    {
        return RolloutStatus::Failed(format!("update rolled back: {}", update.message));
    }
    match (
        progress(service, tasks),
        shutting_down_count(service, tasks),
    ) {
        (RolloutStatus::Reached, count @ 1..) => {
            RolloutStatus::Waiting(format!("{count} shutting down"))
        }
        (other, _) => other,
    }
}

/// Counts the tasks that should shut down but have not yet.
fn shutting_down_count(service: &Service, tasks: &[Task]) -> usize {
    let is_shutting_down = |task: &&Task| {
        task.service == service.id
            && task.desired == TaskState::Shutdown
            && task.state <= TaskState::Running
    };
    tasks.iter().filter(is_shutting_down).count()
}

/// Returns a task's error, or else its message, or else its state.
fn task_status(task: &Task) -> String {
    match (task.error.as_str(), task.message.as_str()) {
        ("", "") => format!("{:?}", task.state).to_lowercase(),
        ("", text) | (text, _) => text.to_owned(),
    }
}

fn waiting_with_detail(current: &[&Task], text: String) -> RolloutStatus {
    let mut not_running = current
        .iter()
        .filter(|task| task.state < TaskState::Running);
    let errored = not_running.find(|task| !task.error.is_empty());
    let pending = current
        .iter()
        .find(|task| task.state == TaskState::Pending && !task.message.is_empty());
    RolloutStatus::Waiting(match errored.or(pending) {
        Some(task) => format!("{text} ({})", task_status(task)),
        None => text,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::clock::SystemClock;
    use orc_host::fake::cluster::FakeCluster;
    use orc_host::swarm::{InitSpec, Membership, ServiceSpec, Services, UpdateStatus};

    use super::*;

    async fn create_service(mode: ServiceMode) -> (Service, Vec<Task>) {
        let cluster = FakeCluster::new(Arc::new(SystemClock));
        cluster.init(&InitSpec::default()).await.unwrap();
        let mut spec = ServiceSpec {
            name: "web".into(),
            mode,
            ..ServiceSpec::default()
        };
        spec.task.container.image = "a".into();
        cluster.create_service(&spec).await.unwrap();
        let service = cluster.inspect_service("web").await.unwrap();
        (service, cluster.list_tasks().await.unwrap())
    }

    #[tokio::test]
    async fn service_is_reached_when_its_tasks_are() {
        let job = ServiceMode::ReplicatedJob {
            concurrent: 1,
            completions: 2,
        };
        for mode in [ServiceMode::Replicated(2), ServiceMode::Global, job] {
            let (mut service, tasks) = create_service(mode).await;
            let current = progress(&service, &tasks);
            assert_eq!(current, RolloutStatus::Reached, "{mode:?}");
            (service.running, service.completed) = (0, 0);
            let current = progress(&service, &tasks);
            assert!(
                matches!(current, RolloutStatus::Waiting(_)),
                "{mode:?}: {current:?}"
            );
        }
        let (service, tasks) = create_service(ServiceMode::GlobalJob).await;
        let current = progress(&service, &tasks);
        assert_eq!(current, RolloutStatus::Reached);
    }

    #[tokio::test]
    async fn waits_for_old_tasks_to_shut_down() {
        let (mut service, mut tasks) = create_service(ServiceMode::Replicated(2)).await;
        (service.desired, service.running) = (1, 1);
        tasks[0].desired = TaskState::Shutdown;
        let result = outcome(&service, &tasks, true);
        assert_eq!(result, RolloutStatus::Waiting("1 shutting down".to_owned()));
        tasks[0].state = TaskState::Shutdown;
        assert_eq!(outcome(&service, &tasks, true), RolloutStatus::Reached);
    }

    #[tokio::test]
    async fn update_state_determines_outcome() {
        let (mut service, mut tasks) = create_service(ServiceMode::Replicated(1)).await;
        tasks[0].error = "no such image".into();
        let mut with = |state, task| {
            tasks[0].state = task;
            service.update = Some(UpdateStatus {
                state,
                started: None,
                completed: None,
                message: "a task failed".into(),
            });
            let describe = |current| match current {
                RolloutStatus::Reached => "there".to_owned(),
                RolloutStatus::Waiting(reason) => format!("waits: {reason}"),
                RolloutStatus::Failed(reason) => format!("failed: {reason}"),
            };
            [progress(&service, &tasks), outcome(&service, &tasks, true)].map(describe)
        };
        for (state, task, expected) in [
            (
                UpdateState::Updating,
                TaskState::Rejected,
                ["waits: 1 of 1 running"; 2],
            ),
            (
                UpdateState::Paused,
                TaskState::Rejected,
                ["failed: update paused: a task failed"; 2],
            ),
            (
                UpdateState::RollbackCompleted,
                TaskState::Running,
                ["there", "failed: update rolled back: a task failed"],
            ),
            (
                UpdateState::Completed,
                TaskState::Rejected,
                ["failed: no such image"; 2],
            ),
        ] {
            assert_eq!(with(state, task), expected, "{state:?}");
        }
    }
}
