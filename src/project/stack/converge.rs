//! Waits until a service is what it should be, and shows its tasks on their way there.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::{Error, Result};
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_compose::stack::settle::{self, Until};
use orc_host::swarm::{Service, Services, Task, TaskState, UpdateState};
use orc_ui::color::Ansi;
use orc_ui::out;
use orc_ui::progress::{Mode, Progress, TICK};
use tokio::time::Instant;

/// How long the tasks must run before they count, unless the service says.
const MONITOR: Duration = Duration::from_secs(1);

/// Shows what became of tasks, each change once.
struct Show {
    progress: Progress,
    /// The line and the last word of each task.
    told: BTreeMap<String, (usize, String)>,
}

impl Show {
    fn tasks(&mut self, service: &str, tasks: &[Task]) {
        let next = self.told.len();
        for (index, task) in tasks.iter().filter(|task| task.is_current).enumerate() {
            let (line, last) = self
                .told
                .entry(task.id.clone())
                .or_insert_with(|| (next + index, String::new()));
            let word = task.state.as_str().to_owned();
            let word = match task.error.is_empty() {
                true => word,
                false => format!("{word}: {}", task.error),
            };
            if *last == word {
                continue;
            }
            last.clone_from(&word);
            let place = match task.slot {
                0 => task.node.clone(),
                slot => slot.to_string(),
            };
            let (text, phase) = match task.state {
                TaskState::Running | TaskState::Complete => (word, Phase::Done),
                TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => {
                    (String::new(), Phase::Failed(word))
                }
                _ => (String::new(), Phase::Waiting(word)),
            };
            self.progress.event(OperationEvent {
                id: *line,
                subject: format!("Task {service}.{place}"),
                text,
                phase,
            });
        }
    }
}

/// Waits until the service is there. Who interrupts it leaves the cluster at work.
pub async fn wait(services: &dyn Services, name: &str, quiet: bool) -> Result<()> {
    let mode = if quiet { Mode::Quiet } else { Mode::Auto };
    let mut show = Show {
        progress: Progress::new(mode, Ansi::Auto, "converging"),
        told: BTreeMap::new(),
    };
    let ended = tokio::select! {
        ended = follow(services, name, &mut show) => ended.map(Some),
        _ = tokio::signal::ctrl_c() => Ok(None),
    };
    show.progress.finish();
    match ended? {
        Some(service) => tell(&service, quiet),
        None => out::note(&format!(
            "The operation continues in the background; check its progress with `orc service ps {name}`"
        )),
    }
    Ok(())
}

async fn follow(services: &dyn Services, name: &str, show: &mut Show) -> Result<Service> {
    let mut since = None;
    let mut blocked = String::new();
    loop {
        let service = services.inspect_service(name).await?;
        let mut tasks = services.list_tasks().await?;
        tasks.retain(|task| task.service == service.id);
        tasks.sort_by_key(|task| (task.slot, task.created));
        show.tasks(&service.spec.name, &tasks);
        if let Some(why) = service.blocked_update().filter(|why| *why != blocked) {
            out::warning(why);
            why.clone_into(&mut blocked);
        }
        let is_job = service.spec.mode.is_job();
        let update = service.spec.update.as_ref();
        let monitor = update.map(|update| update.monitor);
        let monitor = monitor
            .filter(|monitor| !monitor.is_zero())
            .unwrap_or(MONITOR);
        match settle::progress(&service, &tasks, Until::Steady) {
            settle::Progress::There if is_job => return Ok(service),
            settle::Progress::There => {
                let since = since.get_or_insert_with(Instant::now);
                if since.elapsed() >= monitor {
                    return Ok(service);
                }
            }
            settle::Progress::Waits(_) => since = None,
            settle::Progress::Failed(why) => {
                return Err(
                    Error::unavailable(why).within(format!("service {}", service.spec.name))
                );
            }
        }
        tokio::time::sleep(TICK).await;
        show.progress.tick();
    }
}

fn tell(service: &Service, quiet: bool) {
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
