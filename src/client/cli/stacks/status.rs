//! `orc stack ps` and `orc stack services`.

use clap::Args;
use orc_base::Error;
use orc_commands::exit::{OK, Outcome};
use orc_deploy::stack::services;
use orc_host::swarm::Task;
use orc_terminal::out;

use crate::service::command::List;
use crate::service::tasks::TaskFlags;
use crate::session::Session;

/// List the tasks of a stack
#[derive(Debug, Args)]
pub(crate) struct Ps {
    #[command(flatten)]
    flags: TaskFlags,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl Ps {
    /// Fails for an empty stack, as `docker stack ps` does and `docker stack services` does not.
    pub(super) async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        let services = services::list(&*membership, &self.stack).await?;
        let in_stack = |task: &Task| services.iter().any(|service| service.id == task.service);
        let list = self.flags.list(&*membership, in_stack).await?;
        if services.is_empty() || list.tasks.is_empty() && session.endpoint.client.as_docker {
            let text = format!("nothing found in stack: {}", self.stack);
            return Err(Error::not_found(text).into());
        }
        self.flags.print(&list, session)
    }
}

/// List the services of a stack
#[derive(Debug, Args)]
pub(crate) struct Services {
    #[command(flatten)]
    flags: List,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl Services {
    pub(super) async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        let services = services::list(&*membership, &self.stack).await?;
        let services = self.flags.select(services)?;
        if services.is_empty() {
            out::note(&format!("Nothing found in stack: {}", self.stack));
            return Ok(OK);
        }
        self.flags.show(&services)
    }
}
