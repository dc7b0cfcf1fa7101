//! `orc stack rm`: nothing of a stack is left but its volumes.

use std::time::Duration;

use clap::Args;
use orc_base::{Error, Kind, Result};
use orc_compose::stack::deploy::{self, remove, stack_of};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::swarm::{STACK, Service, Services};
use tokio::time::Instant;

use crate::cli::failure::{Failure, OK, Outcome};
use crate::cli::session::Session;
use orc_ui::color::Ansi;
use orc_ui::error;
use orc_ui::progress::{Mode, Progress};

/// Between two looks at the tasks that are to end.
const BETWEEN_LOOKS: Duration = Duration::from_millis(100);
/// How long they may take.
const PATIENCE: Duration = Duration::from_secs(600);

/// Remove stacks and the resources they own
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Return immediately; use --detach=false to wait until all tasks have stopped
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    detach: bool,
    /// Stack names
    #[arg(value_name = "STACK", required = true)]
    stacks: Vec<String>,
}

impl Remove {
    pub(super) async fn run(self, session: &Session) -> Outcome {
        let services = session.membership().await?.services().await?;
        let display = Progress::new(Mode::Auto, Ansi::Auto, "rm");
        let mut failed = false;
        for stack in &self.stacks {
            if let Err(error) = end(stack, &*services, !self.detach, &display).await {
                error::print(&error);
                failed = true;
            }
        }
        display.finish();
        match failed {
            true => Err(Failure::silent(1)),
            false => Ok(OK),
        }
    }
}

/// Ends a stack, and waits for its tasks when that is wished.
async fn end(stack: &str, services: &dyn Services, wait: bool, display: &Progress) -> Result<()> {
    let ids = ids(services, |one| stack_of(&one.spec.labels) == Some(stack)).await?;
    remove(stack, services, display).await?;
    match wait {
        true => until_ended(&ids, services, display).await,
        false => Ok(()),
    }
}

/// `down --cluster`: ends a project, or some services of it, and waits until they have ended. Fine when
/// nothing is there.
pub(crate) async fn down(
    project: &str,
    only: &[String],
    services: &dyn Services,
    display: &Progress,
) -> Result<()> {
    if only.is_empty() {
        return match end(project, services, true, display).await {
            Err(error) if error.kind() == Kind::NotFound => Ok(()),
            ended => ended,
        };
    }
    let names: Vec<String> = only
        .iter()
        .map(|name| format!("{project}_{name}"))
        .collect();
    let ids = ids(services, |one| names.contains(&one.spec.name)).await?;
    deploy::end(&names, services, display).await?;
    until_ended(&ids, services, display).await
}

/// Waits until a stack has no container on this machine: only then can its volumes go.
pub(crate) async fn until_gone(stack: &str, host: &dyn Host) -> Result<()> {
    let own = ContainerFilter::labelled(STACK, stack);
    let deadline = Instant::now() + PATIENCE;
    while !host.list_containers(&own).await?.is_empty() {
        if Instant::now() >= deadline {
            return Err(Error::timeout(format!(
                "containers of {stack} still exist after {}s",
                PATIENCE.as_secs()
            )));
        }
        tokio::time::sleep(BETWEEN_LOOKS).await;
    }
    Ok(())
}

async fn ids(services: &dyn Services, which: impl Fn(&Service) -> bool) -> Result<Vec<String>> {
    let all = services.list_services().await?;
    let own = all.into_iter().filter(which);
    Ok(own.map(|one| one.id).collect())
}

async fn until_ended(ids: &[String], services: &dyn Services, display: &Progress) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    while runs(ids, services).await? {
        if Instant::now() >= deadline {
            return Err(Error::timeout(format!(
                "some tasks did not stop within {}s",
                PATIENCE.as_secs()
            )));
        }
        display.tick();
        tokio::time::sleep(BETWEEN_LOOKS).await;
    }
    Ok(())
}

/// Whether tasks of these services are left.
async fn runs(ids: &[String], services: &dyn Services) -> Result<bool> {
    let tasks = services.list_tasks().await?;
    Ok(tasks.iter().any(|task| ids.contains(&task.service)))
}
