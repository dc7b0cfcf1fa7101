//! Evaluates the rollout progress of a stack's services, and waits for them to converge.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::swarm::{Service, ServiceMode, Services, Task, TaskState, UpdateState};
use tokio::time::Instant;

use crate::converge::{Observer, OperationEvent, Phase};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The progress of a service toward a wait condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// The condition is met.
    Reached,
    /// The condition is not met yet, for the given reason.
    Waiting(String),
    /// The condition will not be met, for the given reason.
    Failed(String),
}

/// The condition to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// Every task has started at least once.
    Started,
    /// Every task is running, and healthy if it has a healthcheck, and all jobs have completed.
    Converged,
}

/// Evaluates a service against a condition.
pub fn progress(service: &Service, tasks: &[Task], until: Until) -> Progress {
    if service.spec.is_scheduled() {
        return Progress::Reached;
    }
    let current: Vec<&Task> = tasks
        .iter()
        .filter(|task| task.service == service.id && task.is_current)
        .collect();
    let state = service.update.as_ref().map(|update| update.state);
    if let (Some(UpdateState::Paused | UpdateState::RollbackPaused), Some(update)) =
        (state, &service.update)
    {
        return Progress::Failed(format!("update paused: {}", update.message));
    }
    if let Some(reason) = service.blocked_update() {
        return Progress::Waiting(reason.to_owned());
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
        return Progress::Failed(task_status(task));
    }
    let is_global = matches!(
        service.spec.mode,
        ServiceMode::Global | ServiceMode::GlobalJob
    );
    if is_global && current.is_empty() {
        return Progress::Waiting("no tasks on any node".to_owned());
    }
    let wanted = service.desired;
    let is_job = service.spec.mode.is_job();
    let failed = current.iter().find(|task| task.state == TaskState::Failed);
    let (count, state_label) = match (until, is_job) {
        (_, true) => {
            let total = match service.spec.mode {
                ServiceMode::ReplicatedJob { completions, .. } => completions,
                _ => wanted + service.completed,
            };
            return match (service.completed >= total, failed) {
                (true, _) => Progress::Reached,
                (false, Some(task)) if task.desired >= TaskState::Complete => {
                    Progress::Failed(task_status(task))
                }
                (false, _) => waiting_with_detail(
                    &current,
                    format!("{} of {total} completed", service.completed),
                ),
            };
        }
        (Until::Started, false) => {
            let started = current
                .iter()
                .filter(|task| task.state >= TaskState::Running);
            (started.count() as u64, "started")
        }
        (Until::Converged, false) => {
            let completed = current
                .iter()
                .filter(|task| task.state == TaskState::Complete);
            (service.running + completed.count() as u64, "running")
        }
    };
    // After scaling down, `Converged` waits until the surplus tasks are gone.
    let is_reached = match until {
        Until::Started => count >= wanted,
        Until::Converged => count == wanted,
    };
    match is_reached && !is_updating {
        true => Progress::Reached,
        false => waiting_with_detail(&current, format!("{count} of {wanted} {state_label}")),
    }
}

/// Like [`progress`], but for the requested version of the service: a completed rollback is a failure, and
/// `Converged` also waits for old tasks to shut down.
fn outcome(service: &Service, tasks: &[Task], until: Until) -> Progress {
    let update = service.update.as_ref();
    let rolled_back = update.filter(|update| update.state == UpdateState::RollbackCompleted);
    match rolled_back {
        Some(update) => Progress::Failed(format!("update rolled back: {}", update.message)),
        None => match progress(service, tasks, until) {
            Progress::Reached if until == Until::Converged => {
                match shutting_down_count(service, tasks) {
                    0 => Progress::Reached,
                    count => Progress::Waiting(format!("{count} shutting down")),
                }
            }
            other => other,
        },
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

fn waiting_with_detail(current: &[&Task], text: String) -> Progress {
    let mut not_running = current
        .iter()
        .filter(|task| task.state < TaskState::Running);
    let errored = not_running.find(|task| !task.error.is_empty());
    let pending = current
        .iter()
        .find(|task| task.state == TaskState::Pending && !task.message.is_empty());
    Progress::Waiting(match errored.or(pending) {
        Some(task) => format!("{text} ({})", task_status(task)),
        None => text,
    })
}

/// Waits until the named services meet the condition, and reports their progress. Returns `Timeout` after
/// `timeout`.
pub async fn wait_for_services(
    names: &[String],
    services: &dyn Services,
    until: Until,
    timeout: Option<Duration>,
    observer: &dyn Observer,
) -> Result<()> {
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    let mut reported: Vec<Option<Progress>> = vec![None; names.len()];
    loop {
        let (all, tasks) = (
            services.list_services().await?,
            services.list_tasks().await?,
        );
        for (id, (name, reported)) in names.iter().zip(&mut reported).enumerate() {
            let found = all.iter().find(|service| service.spec.name == *name);
            let current = match found {
                Some(service) => outcome(service, &tasks, until),
                None => Progress::Failed("removed while waiting".into()),
            };
            if reported.as_ref() != Some(&current) {
                observer.event(event(id, name, &current));
                *reported = Some(current);
            }
        }
        let states = || names.iter().zip(reported.iter().flatten());
        let failed = states().filter_map(|(name, state)| match state {
            Progress::Failed(reason) => Some(Error::invalid(format!("service {name}: {reason}"))),
            _ => None,
        });
        Error::all(failed)?;
        let pending: Vec<String> = states()
            .filter_map(|(name, state)| match state {
                Progress::Waiting(reason) => Some(format!("{name}: {reason}")),
                _ => None,
            })
            .collect();
        if pending.is_empty() {
            return Ok(());
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            let text = format!("timed out waiting for services: {}", pending.join("; "));
            return Err(Error::timeout(text));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn event(id: usize, name: &str, current: &Progress) -> OperationEvent {
    let (text, phase) = match current {
        Progress::Reached => ("Running", Phase::Done),
        Progress::Waiting(reason) => ("Starting", Phase::Waiting(reason.clone())),
        Progress::Failed(reason) => ("Error", Phase::Failed(reason.clone())),
    };
    OperationEvent {
        id,
        subject: format!("Service {name}"),
        text: text.to_owned(),
        phase,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::clock::SystemClock;
    use orc_host::fake::cluster::FakeCluster;
    use orc_host::swarm::{InitSpec, Membership, ServiceSpec, UpdateStatus};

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
            let current = progress(&service, &tasks, Until::Converged);
            assert_eq!(current, Progress::Reached, "{mode:?}");
            (service.running, service.completed) = (0, 0);
            let current = progress(&service, &tasks, Until::Converged);
            assert!(
                matches!(current, Progress::Waiting(_)),
                "{mode:?}: {current:?}"
            );
        }
        let (service, tasks) = create_service(ServiceMode::GlobalJob).await;
        let current = progress(&service, &tasks, Until::Converged);
        assert_eq!(current, Progress::Reached);
    }

    #[tokio::test]
    async fn waits_for_old_tasks_to_shut_down() {
        let (mut service, mut tasks) = create_service(ServiceMode::Replicated(2)).await;
        (service.desired, service.running) = (1, 1);
        tasks[0].desired = TaskState::Shutdown;
        let result = outcome(&service, &tasks, Until::Converged);
        assert_eq!(result, Progress::Waiting("1 shutting down".to_owned()));
        tasks[0].state = TaskState::Shutdown;
        assert_eq!(
            outcome(&service, &tasks, Until::Converged),
            Progress::Reached
        );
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
                Progress::Reached => "there".to_owned(),
                Progress::Waiting(reason) => format!("waits: {reason}"),
                Progress::Failed(reason) => format!("failed: {reason}"),
            };
            [progress, outcome]
                .map(|evaluate| describe(evaluate(&service, &tasks, Until::Converged)))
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
