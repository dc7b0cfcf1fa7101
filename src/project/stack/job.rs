//! `orc compose run --cluster`: one command on the cluster, seen from here.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_client::attach::{self, AttachOptions};
use orc_client::exit::{INTERRUPTED, OK, Outcome, or_interrupted};
use orc_compose::model::Project;
use orc_compose::stack::job::Job;
use orc_host::stream::Begin;
use orc_host::swarm::{Services, Task, TaskState};
use orc_ui::out;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::options::RunOptions;
use crate::stack::deployment::{DeployRequest, bring};

/// Between two looks at the task.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// After so long, people are told what it waits for.
const PENDING_NOTICE: Duration = Duration::from_secs(3);

/// Ends with the command's exit code. Whoever interrupts it ends the command.
pub async fn run(
    session: &dyn Connection,
    options: RunOptions,
    project: &Project,
    job: Job,
    detach: bool,
) -> Outcome {
    let (name, remove) = (job.name(&project.name), job.options.remove);
    let mut request = DeployRequest::new("run", job.options.build);
    request.job = Some(job);
    if options.dry_run {
        out::line(&format!("create and start {name}"));
        return Ok(OK);
    }
    let deployed = bring(session, options, project, &request).await?;
    if detach {
        out::line(&name);
        return Ok(OK);
    }
    let services = &*deployed.services;
    let mut detached = false;
    let attached = async {
        let container = wait_for_container(services, &name).await?;
        let attach_options = AttachOptions {
            stdin: true,
            from: Begin::Start,
            ..AttachOptions::default()
        };
        let code = attach::attach(&*session.host().await?, &container, attach_options).await?;
        detached = code.is_none();
        Ok(code.unwrap_or(OK))
    };
    let outcome = or_interrupted(attached).await;
    let interrupted = outcome
        .as_ref()
        .is_err_and(|failure| failure.code == INTERRUPTED);
    if detached {
        out::note(&format!(
            "{name} is still running; remove it with `orc service rm {name}`"
        ));
    } else if remove || interrupted {
        services.remove_service(&name).await?;
    }
    outcome
}

/// Waits until the task has begun; the id of its container. People are told what keeps it waiting.
async fn wait_for_container(services: &dyn Services, name: &str) -> Result<String> {
    let service = services.inspect_service(name).await?.id;
    let begun = Instant::now();
    let mut reported = false;
    loop {
        match task(services, &service).await? {
            Some(task) if task.state == TaskState::Rejected => {
                return Err(Error::unavailable(task.error).within(format!("run {name}")));
            }
            Some(task) if task.state >= TaskState::Running => return Ok(task.container),
            Some(task) if !reported && begun.elapsed() > PENDING_NOTICE => {
                reported = true;
                let why = match task.error.is_empty() {
                    true => task.message,
                    false => task.error,
                };
                out::note(&format!("{name} is pending: {why}"));
            }
            _ => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn task(services: &dyn Services, service: &str) -> Result<Option<Task>> {
    let mut tasks = services.list_tasks().await?.into_iter();
    Ok(tasks.find(|task| task.service == service))
}
