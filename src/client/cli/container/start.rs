//! `start` and `attach` for existing containers.

use clap::{ArgAction, Args};
use orc_base::Error;
use orc_commands::attach::{self, AttachOptions};
use orc_commands::exit::{Failure, OK, Outcome};
use orc_commands::settings;
use orc_commands::stdio::StdioOptions;
use orc_host::stream::Begin;

use crate::container::targets::{Order, Targets};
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
        if !self.attach && !self.interactive {
            return self
                .targets
                .for_each(session, Order::Sequential, async |host, name| {
                    host.start_container(name).await
                })
                .await;
        }
        let host = session.host().await?;
        let mut names = self.targets.resolve(session, &*host).await.into_iter();
        let (Some(name), None) = (names.next(), names.next()) else {
            return Err(Error::invalid("cannot attach to multiple containers at once").into());
        };
        let container = host.inspect_container(&name?).await?;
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
    /// Container name or ID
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
        let code = attach::attach(&*session.host().await?, &self.name, options).await?;
        Ok(code.unwrap_or(OK))
    }
}
