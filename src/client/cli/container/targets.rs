//! The `NAME...` arguments of commands that accept both containers and Compose services.

use std::cell::LazyCell;

use clap::Args;
use orc_base::{Kind, Result};
use orc_commands::exit::Outcome;
use orc_deploy::containers::{self, Target};
use orc_host::Host;

use crate::batch::for_each_found;
use crate::project::{ProjectFlags, ServiceFlags};
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct Targets {
    #[command(flatten)]
    project: ServiceFlags,
    /// Containers, or services of the current Compose project
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

impl Targets {
    /// Keeps a container name as given, and expands a service to the names of its containers.
    pub(crate) async fn resolve(self, host: &dyn Host) -> Vec<Result<String>> {
        let flags = ProjectFlags::from(self.project);
        let project = LazyCell::new(|| flags.load_or_name(&[]));
        let mut resolved = Vec::new();
        for name in self.names {
            match containers::find(host, &name, || project.clone()).await {
                Err(error) => resolved.push(Err(error)),
                Ok(Target::Container(_)) => resolved.push(Ok(name)),
                Ok(Target::Service(replicas)) => {
                    resolved.extend(replicas.into_iter().map(|replica| Ok(replica.name)));
                }
            }
        }
        resolved
    }

    /// Runs `action` on each container and prints its name. A container already in the target state is not an
    /// error.
    pub(crate) async fn for_each(
        self,
        session: &Session,
        action: impl AsyncFn(&dyn Host, &str) -> Result<()>,
    ) -> Outcome {
        let (host, action) = (&*session.host().await?, &action);
        for_each_found(self.resolve(host).await, |name| async move {
            match action(host, &name).await {
                Err(error) if error.kind() != Kind::Unchanged => Err(error),
                _ => Ok(name),
            }
        })
        .await
    }
}
