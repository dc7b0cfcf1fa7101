//! Waits for a service to converge, and shows the progress of its tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::{Error, Result};
use orc_compose::converge::swarm::{RolloutStatus, progress};
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_host::swarm::{Service, Services, Task, TaskState, UpdateState};
use orc_terminal::color::Ansi;
use orc_terminal::out;
use orc_terminal::progress::{Mode, Progress, TICK_INTERVAL};
use tokio::time::Instant;

/// How long the tasks must keep running, unless the service sets its own monitor period.
const DEFAULT_MONITOR_PERIOD: Duration = Duration::from_secs(1);

/// Displays each task state change once.
struct TaskDisplay {
    progress: Progress,
    /// The progress line number and the last displayed status, by task ID.
    displayed: BTreeMap<String, (usize, String)>,
}

impl TaskDisplay {
    fn update(&mut self, service: &str, tasks: &[Task]) {
        let next = self.displayed.len();
        for (index, task) in tasks.iter().filter(|task| task.is_current).enumerate() {
            let (line, last) = self
                .displayed
                .entry(task.id.clone())
                .or_insert_with(|| (next + index, String::new()));
            let status = task.state.as_str().to_owned();
            let status = match task.error.is_empty() {
                true => status,
                false => format!("{status}: {}", task.error),
            };
            if *last == status {
                continue;
            }
            last.clone_from(&status);
            let slot_or_node = match task.slot {
                0 => task.node.clone(),
                slot => slot.to_string(),
            };
            let (text, phase) = match task.state {
                TaskState::Running | TaskState::Complete => (status, Phase::Done),
                TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => {
                    (String::new(), Phase::Failed(status))
                }
                _ => (String::new(), Phase::Waiting(status)),
            };
            self.progress.event(OperationEvent {
                id: *line,
                subject: format!("Task {service}.{slot_or_node}"),
                text,
                phase,
            });
        }
    }
}

/// Waits until the service has converged. Ctrl-C stops the waiting, but not the update.
pub async fn wait(services: &dyn Services, name: &str, quiet: bool) -> Result<()> {
    let mode = if quiet { Mode::Quiet } else { Mode::Auto };
    let mut display = TaskDisplay {
        progress: Progress::new(mode, Ansi::Auto, "converging"),
        displayed: BTreeMap::new(),
    };
    let result = tokio::select! {
        result = poll(services, name, &mut display) => result.map(Some),
        _ = tokio::signal::ctrl_c() => Ok(None),
    };
    display.progress.finish();
    match result? {
        Some(service) => report(&service, quiet),
        None => out::note(&format!(
            "The operation continues in the background; check its progress with `orc service ps {name}`"
        )),
    }
    Ok(())
}

async fn poll(services: &dyn Services, name: &str, display: &mut TaskDisplay) -> Result<Service> {
    let mut since = None;
    let mut blocked = String::new();
    loop {
        let service = services.inspect_service(name).await?;
        let mut tasks = services.list_tasks().await?;
        tasks.retain(|task| task.service == service.id);
        tasks.sort_by_key(|task| (task.slot, task.created));
        display.update(&service.spec.name, &tasks);
        if let Some(reason) = service.blocked_update().filter(|reason| *reason != blocked) {
            out::warning(reason);
            reason.clone_into(&mut blocked);
        }
        let is_job = service.spec.mode.is_job();
        let update = service.spec.update.as_ref();
        let monitor = update.map(|update| update.monitor);
        let monitor = monitor
            .filter(|monitor| !monitor.is_zero())
            .unwrap_or(DEFAULT_MONITOR_PERIOD);
        match progress(&service, &tasks) {
            RolloutStatus::Reached if is_job => return Ok(service),
            RolloutStatus::Reached => {
                let since = since.get_or_insert_with(Instant::now);
                if since.elapsed() >= monitor {
                    return Ok(service);
                }
            }
            RolloutStatus::Waiting(_) => since = None,
            RolloutStatus::Failed(reason) => {
                return Err(
                    Error::unavailable(reason).within(format!("service {}", service.spec.name))
                );
            }
        }
        tokio::time::sleep(TICK_INTERVAL).await;
        display.progress.tick();
    }
}

fn report(service: &Service, quiet: bool) {
    let update = service.update.as_ref();
    match update.filter(|update| update.state == UpdateState::RollbackCompleted) {
        Some(update) => out::warning(&format!(
            "service {} was rolled back: {}",
            service.spec.name, update.message
        )),
        None if quiet => {}
        None => out::note(&format!("Service {} converged", service.spec.name)),
    }
}
