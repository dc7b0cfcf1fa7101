//! `orc stack rm`: removes all resources of a stack except its volumes.

use clap::Args;
use orc_base::Kind;
use orc_commands::exit::{Failure, OK, Outcome};
use orc_compose::stack::objects;
use orc_deploy::stack::removal::remove_stack;
use orc_terminal::color::Ansi;
use orc_terminal::progress::{Mode, Progress};
use orc_terminal::{error, out};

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
        let display = Progress::new(Mode::Auto, Ansi::Auto, "rm");
        let mut failed = false;
        for stack in &self.stacks {
            match remove_stack(stack, session, !self.detach, &display).await {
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
        display.finish();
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
