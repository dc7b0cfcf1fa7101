//! `orc compose run --cluster`: one command on the cluster, seen from here.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::stack::job::Job;
use orc_host::stream::Begin;
use orc_host::swarm::{Services, Task, TaskState};
use orc_project::stack::deployment::{DeployRequest, bring};
use tokio::time::Instant;

use crate::cli::container::start::{Attaching, attach};
use crate::cli::failure::{INTERRUPTED, OK, Outcome, or_interrupted};
use crate::cli::project::ProjectFlags;
use crate::cli::session::Session;
use orc_ui::out;

/// Between two looks at the task.
const BETWEEN_LOOKS: Duration = Duration::from_millis(50);
/// After so long, people are told what it waits for.
const WAITS: Duration = Duration::from_secs(3);

/// Ends with the command's exit code. Whoever interrupts it ends the command.
pub(crate) async fn run(
    session: &Session,
    flags: &ProjectFlags,
    project: &Project,
    job: Job,
    detach: bool,
) -> Outcome {
    let (name, remove) = (job.name(&project.name), job.options.remove);
    let mut wish = DeployRequest::new("run", job.options.build);
    wish.job = Some(job);
    if flags.dry_run {
        out::line(&format!("create and start {name}"));
        return Ok(OK);
    }
    let brought = bring(session, flags.run_options(), project, &wish).await?;
    if detach {
        out::line(&name);
        return Ok(OK);
    }
    let services = &*brought.services;
    let mut is_left = false;
    let takes_part = async {
        let container = begun(services, &name).await?;
        let how = Attaching {
            stdin: true,
            from: Begin::Start,
            ..Attaching::default()
        };
        let code = attach(session, &container, how).await?;
        is_left = code.is_none();
        Ok(code.unwrap_or(OK))
    };
    let outcome = or_interrupted(takes_part).await;
    let interrupted = outcome
        .as_ref()
        .is_err_and(|failure| failure.code == INTERRUPTED);
    if is_left {
        out::note(&format!(
            "{name} is still running; remove it with `orc service rm {name}`"
        ));
    } else if remove || interrupted {
        services.remove_service(&name).await?;
    }
    outcome
}

/// Waits until the task has begun; the id of its container. People are told what keeps it waiting.
async fn begun(services: &dyn Services, name: &str) -> Result<String> {
    let service = services.inspect_service(name).await?.id;
    let begun = Instant::now();
    let mut told = false;
    loop {
        match task(services, &service).await? {
            Some(task) if task.state == TaskState::Rejected => {
                return Err(Error::unavailable(task.error).within(format!("run {name}")));
            }
            Some(task) if task.state >= TaskState::Running => return Ok(task.container),
            Some(task) if !told && begun.elapsed() > WAITS => {
                told = true;
                let why = match task.error.is_empty() {
                    true => task.message,
                    false => task.error,
                };
                out::note(&format!("{name} is pending: {why}"));
            }
            _ => {}
        }
        tokio::time::sleep(BETWEEN_LOOKS).await;
    }
}

async fn task(services: &dyn Services, service: &str) -> Result<Option<Task>> {
    let mut tasks = services.list_tasks().await?.into_iter();
    Ok(tasks.find(|task| task.service == service))
}
