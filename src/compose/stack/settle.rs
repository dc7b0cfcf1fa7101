//! Whether the services of a stack run, and waiting until they do.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::swarm::{Service, ServiceMode, Services, Task, TaskState, UpdateState};
use tokio::time::Instant;

use crate::converge::{Observer, OperationEvent, Phase};

/// Between two looks.
const BETWEEN_LOOKS: Duration = Duration::from_millis(100);

/// How far a service is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// As far as was asked.
    There,
    /// Not yet; why not.
    Waits(String),
    /// It will not come that far; why not.
    Failed(String),
}

/// What is waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// Everything was started once.
    Started,
    /// Everything runs, is healthy if that is checked, and jobs are done.
    Steady,
}

/// How far a service is. Pure.
pub fn progress(service: &Service, tasks: &[Task], until: Until) -> Progress {
    if service.spec.is_scheduled() {
        return Progress::There;
    }
    let own: Vec<&Task> = tasks
        .iter()
        .filter(|task| task.service == service.id && task.is_current)
        .collect();
    let state = service.update.as_ref().map(|update| update.state);
    if let (Some(UpdateState::Paused | UpdateState::RollbackPaused), Some(update)) =
        (state, &service.update)
    {
        return Progress::Failed(format!("update paused: {}", update.message));
    }
    if let Some(why) = service.blocked_update() {
        return Progress::Waits(why.to_owned());
    }
    let is_updating = matches!(
        state,
        Some(UpdateState::Updating | UpdateState::RollbackStarted)
    );
    // What becomes of an update that fails is the update's to say.
    let mut rejected = own.iter().filter(|task| task.state == TaskState::Rejected);
    if let Some(task) = rejected.next().filter(|_| !is_updating) {
        return Progress::Failed(words(task));
    }
    let is_global = matches!(
        service.spec.mode,
        ServiceMode::Global | ServiceMode::GlobalJob
    );
    if is_global && own.is_empty() {
        return Progress::Waits("no tasks on any node".to_owned());
    }
    let wanted = service.wanted;
    let is_job = service.spec.mode.is_job();
    let failed = own.iter().find(|task| task.state == TaskState::Failed);
    let (have, word) = match (until, is_job) {
        (_, true) => {
            let total = match service.spec.mode {
                ServiceMode::ReplicatedJob { completions, .. } => completions,
                _ => wanted + service.completed,
            };
            return match (service.completed >= total, failed) {
                (true, _) => Progress::There,
                (false, Some(task)) if task.desired >= TaskState::Complete => {
                    Progress::Failed(words(task))
                }
                (false, _) => waits(&own, format!("{} of {total} completed", service.completed)),
            };
        }
        (Until::Started, false) => {
            let started = own.iter().filter(|task| task.state >= TaskState::Running);
            (started.count() as u64, "started")
        }
        (Until::Steady, false) => {
            let rests = own.iter().filter(|task| task.state == TaskState::Complete);
            (service.running + rests.count() as u64, "running")
        }
    };
    // Who wants fewer waits until the others are gone.
    let is_there = match until {
        Until::Started => have >= wanted,
        Until::Steady => have == wanted,
    };
    match is_there && !is_updating {
        true => Progress::There,
        false => waits(&own, format!("{have} of {wanted} {word}")),
    }
}

/// The same for who wants just this service: one that went back to what it was has failed, and it is steady when
/// nothing of what it was runs any more.
fn outcome(service: &Service, tasks: &[Task], until: Until) -> Progress {
    let update = service.update.as_ref();
    let taken_back = update.filter(|update| update.state == UpdateState::RollbackCompleted);
    match taken_back {
        Some(update) => Progress::Failed(format!("update rolled back: {}", update.message)),
        None => match progress(service, tasks, until) {
            Progress::There if until == Until::Steady => match leaving(service, tasks) {
                0 => Progress::There,
                count => Progress::Waits(format!("{count} shutting down")),
            },
            other => other,
        },
    }
}

/// How many tasks run and are not wanted any more.
fn leaving(service: &Service, tasks: &[Task]) -> usize {
    let is_leaving = |task: &&Task| {
        task.service == service.id
            && task.desired == TaskState::Shutdown
            && task.state <= TaskState::Running
    };
    tasks.iter().filter(is_leaving).count()
}

/// What a task says about itself.
fn words(task: &Task) -> String {
    match (task.error.as_str(), task.message.as_str()) {
        ("", "") => format!("{:?}", task.state).to_lowercase(),
        ("", text) | (text, _) => text.to_owned(),
    }
}

fn waits(own: &[&Task], text: String) -> Progress {
    let mut troubled = own.iter().filter(|task| task.state < TaskState::Running);
    let trouble = troubled.find(|task| !task.error.is_empty());
    let pending = own
        .iter()
        .find(|task| task.state == TaskState::Pending && !task.message.is_empty());
    Progress::Waits(match trouble.or(pending) {
        Some(task) => format!("{text} ({})", words(task)),
        None => text,
    })
}

/// Waits until the named services are that far, and tells how far they are. `Timeout` after `limit`.
pub async fn settle(
    names: &[String],
    services: &dyn Services,
    until: Until,
    limit: Option<Duration>,
    observer: &dyn Observer,
) -> Result<()> {
    let deadline = limit.map(|limit| Instant::now() + limit);
    let mut told: Vec<Option<Progress>> = vec![None; names.len()];
    loop {
        let (all, tasks) = (
            services.list_services().await?,
            services.list_tasks().await?,
        );
        for (id, (name, told)) in names.iter().zip(&mut told).enumerate() {
            let found = all.iter().find(|service| service.spec.name == *name);
            let now = match found {
                Some(service) => outcome(service, &tasks, until),
                None => Progress::Failed("removed while waiting".into()),
            };
            if told.as_ref() != Some(&now) {
                observer.event(event(id, name, &now));
                *told = Some(now);
            }
        }
        let states = || names.iter().zip(told.iter().flatten());
        let failed = states().filter_map(|(name, state)| match state {
            Progress::Failed(why) => Some(Error::invalid(format!("service {name}: {why}"))),
            _ => None,
        });
        Error::all(failed)?;
        let open: Vec<String> = states()
            .filter_map(|(name, state)| match state {
                Progress::Waits(why) => Some(format!("{name}: {why}")),
                _ => None,
            })
            .collect();
        if open.is_empty() {
            return Ok(());
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            let text = format!("timed out waiting for services: {}", open.join("; "));
            return Err(Error::timeout(text));
        }
        tokio::time::sleep(BETWEEN_LOOKS).await;
    }
}

fn event(id: usize, name: &str, now: &Progress) -> OperationEvent {
    let (text, phase) = match now {
        Progress::There => ("Running", Phase::Done),
        Progress::Waits(why) => ("Starting", Phase::Waiting(why.clone())),
        Progress::Failed(why) => ("Error", Phase::Failed(why.clone())),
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

    async fn made(mode: ServiceMode) -> (Service, Vec<Task>) {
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
    async fn a_service_is_there_when_its_tasks_are() {
        let job = ServiceMode::ReplicatedJob {
            concurrent: 1,
            completions: 2,
        };
        for mode in [ServiceMode::Replicated(2), ServiceMode::Global, job] {
            let (mut service, tasks) = made(mode).await;
            let now = progress(&service, &tasks, Until::Steady);
            assert_eq!(now, Progress::There, "{mode:?}");
            (service.running, service.completed) = (0, 0);
            let now = progress(&service, &tasks, Until::Steady);
            assert!(matches!(now, Progress::Waits(_)), "{mode:?}: {now:?}");
        }
        let (service, tasks) = made(ServiceMode::GlobalJob).await;
        let now = progress(&service, &tasks, Until::Steady);
        assert_eq!(now, Progress::There);
    }

    #[tokio::test]
    async fn what_is_not_wanted_any_more_has_to_end() {
        let (mut service, mut tasks) = made(ServiceMode::Replicated(2)).await;
        (service.wanted, service.running) = (1, 1);
        tasks[0].desired = TaskState::Shutdown;
        let waits = outcome(&service, &tasks, Until::Steady);
        assert_eq!(waits, Progress::Waits("1 shutting down".to_owned()));
        tasks[0].state = TaskState::Shutdown;
        assert_eq!(outcome(&service, &tasks, Until::Steady), Progress::There);
    }

    #[tokio::test]
    async fn an_update_says_what_becomes_of_it() {
        let (mut service, mut tasks) = made(ServiceMode::Replicated(1)).await;
        tasks[0].error = "no such image".into();
        let mut with = |state, task| {
            tasks[0].state = task;
            service.update = Some(UpdateStatus {
                state,
                started: None,
                completed: None,
                message: "a task failed".into(),
            });
            let of = |now| match now {
                Progress::There => "there".to_owned(),
                Progress::Waits(why) => format!("waits: {why}"),
                Progress::Failed(why) => format!("failed: {why}"),
            };
            [progress, outcome].map(|how| of(how(&service, &tasks, Until::Steady)))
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
