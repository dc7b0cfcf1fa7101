//! The subcommands of `orc stack`.

use clap::Subcommand;
use orc_commands::exit::{Outcome, or_interrupted};

use crate::session::Session;
use crate::stacks::{deploy, list, remove, status};

/// Manage stacks (Compose projects on the cluster)
#[derive(Debug, Subcommand)]
pub(crate) enum Stack {
    /// Deploy or update a stack
    #[command(visible_alias = "up")]
    Deploy(deploy::Deploy),
    /// List stacks
    #[command(visible_alias = "list")]
    Ls(list::List),
    /// List the tasks of a stack
    Ps(status::Ps),
    /// Remove stacks and the resources they own
    #[command(visible_aliases = ["remove", "down"])]
    Rm(remove::Remove),
    /// List the services of a stack
    Services(status::Services),
    /// Print the resolved configuration that `deploy` would use
    Config(deploy::Config),
}

impl Stack {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Deploy(command) => command.run(session).await,
            Self::Ls(command) => command.run(session).await,
            Self::Ps(command) => command.run(session).await,
            Self::Services(command) => command.run(session).await,
            Self::Rm(command) => or_interrupted(command.run(session)).await,
            Self::Config(command) => command.run(session),
        }
    }
}
