//! `start` and `attach` for existing containers.

use clap::{ArgAction, Args};
use orc_commands::attach::{self, AttachOptions};
use orc_commands::exit::{Failure, OK, Outcome};
use orc_commands::settings;
use orc_commands::stdio::StdioOptions;
use orc_compose::job::request::Change;
use orc_compose::plan;
use orc_host::stream::Begin;

use crate::container::selection::Order;
use crate::container::targets::{self, Targets};
use crate::session::Session;

/// Start stopped containers
#[derive(Debug, Args)]
pub(crate) struct Start {
    /// Attach to the container's output until it exits
    #[arg(short, long)]
    attach: bool,
    /// Also attach standard input
    #[arg(short, long)]
    interactive: bool,
    /// Key sequence for detaching from the container
    #[arg(long, value_name = "KEYS")]
    detach_keys: Option<String>,
    #[command(flatten)]
    targets: Targets,
}

impl Start {
    /// When attached, exits with the container's exit code.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let mut selection = self.targets.resolve(session).await?;
        if !self.attach && !self.interactive {
            let start = |services| plan::Start {
                services,
                ..plan::Start::default()
            };
            selection
                .change_cluster(|services| Change::Start(start(services)))
                .await?;
            return selection
                .for_each(Order::Sequential, async |host, id| {
                    host.start_container(id).await
                })
                .await;
        }
        selection.reject_cluster("`start --attach`", "use `orc start`, and then `orc attach`")?;
        let host = session.host().await?;
        let container = host.inspect_container(selection.only("attach to")?).await?;
        let options = StdioOptions {
            stdin: self.interactive && container.spec.open_stdin,
            detach: settings::detach_keys(self.detach_keys.as_deref())?,
            ..StdioOptions::new(&container.spec)
        };
        let outcome = attach::start_attached(host, &container.id, &container.spec, options).await;
        // The exit codes 125, 126 and 127 are specific to `run`.
        outcome.map_err(|failure| Failure { code: 1, ..failure })
    }
}

/// Attach to a running container's input and output
#[derive(Debug, Args)]
pub(crate) struct AttachCommand {
    /// Do not attach standard input
    #[arg(long)]
    no_stdin: bool,
    /// Forward received signals to the container's process
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = ArgAction::Set)]
    sig_proxy: bool,
    /// Key sequence for detaching from the container
    #[arg(long, value_name = "KEYS")]
    detach_keys: Option<String>,
    /// Container, or service of the current Compose project
    #[arg(value_name = "CONTAINER")]
    name: String,
}

impl AttachCommand {
    /// Exits with the container's exit code, or 0 on detach.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let keys = settings::detach_keys(self.detach_keys.as_deref())?;
        let options = AttachOptions {
            stdin: !self.no_stdin,
            sig_proxy: self.sig_proxy,
            keys,
            from: Begin::Now,
        };
        let host = session.host().await?;
        let name = targets::find_one(session, &*host, &self.name).await?;
        let code = attach::attach(&*host, &name, options).await?;
        Ok(code.unwrap_or(OK))
    }
}
