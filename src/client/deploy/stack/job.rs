//! `compose run` on a cluster: runs one command as a job, attached to the terminal.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_commands::attach::{self, AttachOptions};
use orc_commands::exit::{INTERRUPTED, OK, Outcome, or_interrupted};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::Change;
use orc_compose::one_off::RunOptions;
use orc_compose::state::watcher::Watcher;
use orc_host::container::AWAIT_ATTACH_LABEL;
use orc_host::stream::Begin;
use orc_host::swarm::TaskState;
use orc_terminal::out;
use tokio::time::Instant;

use crate::containers::one_off::slug;
use crate::context::ProjectContext;
use crate::submit::unexpected_reply;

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
    options.interactive &= !detach;
    if !detach {
        // The node starts the task before this client can attach.
        options.labels.push(format!("{AWAIT_ATTACH_LABEL}=true"));
    }
    let (remove, service) = (options.remove, service.to_owned());
    let Reply::OneOff { name, .. } = context
        .submit(Change::Run {
            service,
            options: options.into(),
            slug: slug(),
        })
        .await?
    else {
        return Err(unexpected_reply().into());
    };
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
