//! `compose run` on a cluster: runs one command as a job, attached to the terminal.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_commands::attach::{self, AttachOptions};
use orc_commands::exit::{INTERRUPTED, OK, Outcome, or_interrupted};
use orc_compose::one_off::RunOptions;
use orc_compose::plan::{Recreate, Up};
use orc_compose::stack::job::Job;
use orc_compose::stack::release::plan_job;
use orc_compose::state::watcher::Watcher;
use orc_host::container::AWAIT_ATTACH_LABEL;
use orc_host::stream::Begin;
use orc_host::swarm::TaskState;
use orc_terminal::out;
use tokio::time::Instant;

use crate::containers::one_off::slug;
use crate::deploy::execute::ProjectContext;
use crate::stack::release;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// If the task is still pending after this long, the reason is printed.
const PENDING_NOTICE_DELAY: Duration = Duration::from_secs(3);

/// Returns the command's exit code. An interrupt removes the job.
pub(crate) async fn run(
    context: &ProjectContext<'_>,
    service: &str,
    mut options: RunOptions,
    detach: bool,
) -> Outcome {
    if options.name.is_some() || !options.ports.is_empty() {
        return Err(
            Error::unsupported("`--name` and `--publish` apply only to a single host").into(),
        );
    }
    options.interactive &= !detach;
    if !detach {
        // The node starts the task before this client can attach.
        options.labels.push(format!("{AWAIT_ATTACH_LABEL}=true"));
    }
    let job = Job {
        service: service.to_owned(),
        slug: slug(),
        options,
    };
    let (name, remove) = (job.name(&context.project.name), job.options.remove);
    create(context, &job).await?;
    if context.options.dry_run {
        return Ok(OK);
    }
    if detach {
        out::line(&name);
        return Ok(OK);
    }
    let services = &*context.services().await?;
    let mut detached = false;
    let attached = async {
        let container = wait_for_container(context, &name).await?;
        let attach_options = AttachOptions {
            stdin: true,
            from: Begin::Start,
            ..AttachOptions::default()
        };
        let code = attach::attach(&*context.host, &container, attach_options).await?;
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

/// Starts any dependencies that are not running, and creates the job once they meet their conditions.
async fn create(context: &ProjectContext<'_>, job: &Job) -> Result<()> {
    let up = Up {
        services: vec![job.service.clone()],
        no_deps: job.options.no_deps,
        remove_orphans: job.options.remove_orphans,
        pull: job.options.pull,
        build: job.options.build,
        recreate_dependencies: Recreate::Never,
        ..Up::default()
    };
    let (up, observed) = context
        .refresh_images(up, context.observe().await?, "run")
        .await?;
    let plan = async || {
        let (project, stack, deployed) =
            release::prepare(context, &up, &observed, Some(job)).await?;
        plan_job(&project, &stack, &deployed, &up, job)
    };
    let (mut planned, mut _lock) = (plan().await?, None);
    // An `up` may be waiting for this command's work, so take the lock only if the plan changes more than the
    // job.
    if planned
        .operations()
        .iter()
        .filter(|step| step.action.verb() != "wait")
        .count()
        > 1
    {
        _lock = Some(context.lock().await?);
        planned = plan().await?;
    }
    out::warnings(&planned.warnings);
    context.execute(&planned, "run").await
}

/// Waits until the task is starting, and returns its container ID. Prints the reason if it stays pending.
async fn wait_for_container(context: &ProjectContext<'_>, name: &str) -> Result<String> {
    let mut watcher = Watcher::start(context.services().await?, &context.project.name).await;
    let started_at = Instant::now();
    let mut reported = false;
    loop {
        let deployed = watcher.read(None).await?;
        let service = deployed
            .service(name)
            .ok_or_else(|| Error::not_found(format!("service {name} was removed")))?;
        match deployed
            .tasks
            .iter()
            .find(|task| task.service == service.id)
            .cloned()
        {
            Some(task) if task.state == TaskState::Rejected => {
                return Err(Error::unavailable(task.error).within(format!("run {name}")));
            }
            Some(task) if task.state >= TaskState::Starting && !task.container.is_empty() => {
                return Ok(task.container);
            }
            Some(task) if !reported && started_at.elapsed() > PENDING_NOTICE_DELAY => {
                reported = true;
                let reason = match task.error.is_empty() {
                    true => task.message,
                    false => task.error,
                };
                out::note(&format!("{name} is pending: {reason}"));
            }
            _ => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
