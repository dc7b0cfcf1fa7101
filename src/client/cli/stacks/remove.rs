//! `orc stack rm`: removes all resources of a stack except its volumes.

use clap::Args;
use orc_base::Kind;
use orc_commands::exit::{Failure, OK, Outcome};
use orc_compose::job::request::Change;
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_compose::stack::objects;
use orc_deploy::select;
use orc_terminal::{error, out};

use crate::project::ProjectFlags;
use crate::session::Session;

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
        let mut failed = false;
        for stack in &self.stacks {
            match remove(stack, session, !self.detach).await {
                Ok(()) => {}
                // Scripts repeat the command until it prints exactly this.
                Err(error) if error.kind() == Kind::NotFound && is_gone(stack, session).await => {
                    out::note(&format!("Nothing found in stack: {stack}"));
                }
                Err(error) => {
                    error::print(&error);
                    failed = true;
                }
            }
        }

        match failed {
            true => Err(Failure::silent(1)),
            false => Ok(OK),
        }
    }
}

async fn is_gone(stack: &str, session: &Session) -> bool {
    let plan = async {
        objects::plan_removal(stack, &*session.membership().await?.services().await?).await
    };
    plan.await
        .is_err_and(|error| error.kind() == Kind::NotFound)
}

async fn remove(stack: &str, session: &Session, wait: bool) -> orc_base::Result<()> {
    let mut project = Project::default();
    project.name = stack.to_owned();
    let context = select::open_at(
        session,
        ProjectFlags::default().run_options(),
        &project,
        Location::Cluster,
    )
    .await?;
    context.submit(Change::RemoveStack { wait }).await.map(drop)
}
