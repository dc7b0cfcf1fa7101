//! `start` and `attach`: containers that exist, with or without this terminal.

use clap::{ArgAction, Args};
use orc_base::{Error, Kind};
use orc_host::container::WaitFor;
use orc_host::stream::Begin;

use crate::cli::container::run::{self, Attach};
use crate::cli::container::stdio::{self, Ended, StdioOptions};
use crate::cli::container::target;
use crate::cli::each::each_found;
use crate::cli::failure::{Failure, OK, Outcome, exit_code};
use crate::cli::parse::detach::DetachKeys;
use crate::cli::project::ServiceFlags;
use crate::cli::session::Session;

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
    project: ServiceFlags,
    /// Containers, or services of the current Compose project
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

impl Start {
    /// Attached: ends with the container's exit code.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        let names = target::names(&*host, &self.names, &self.project.into()).await;
        if !self.attach && !self.interactive {
            let host = &host;
            return each_found(names, |name| async move {
                match host.start_container(&name).await {
                    Err(error) if error.kind() == Kind::Unchanged => Ok(name),
                    other => other.map(|()| name),
                }
            })
            .await;
        }
        let mut names = names.into_iter();
        let (Some(name), None) = (names.next(), names.next()) else {
            return Err(Error::invalid("cannot attach to multiple containers at once").into());
        };
        let container = host.inspect_container(&name?).await?;
        let attach = Attach {
            publishes: container.spec.publishes_ports(),
            wishes: StdioOptions {
                stdin: self.interactive && container.spec.open_stdin,
                stdout: true,
                stderr: true,
                tty: container.spec.tty,
                detach: run::detach_keys(self.detach_keys.as_deref())?,
            },
            sig_proxy: true,
        };
        run::attached(host, &container.id, container.spec.auto_remove, attach).await
    }
}

/// Attach to a running container's input and output
#[derive(Debug, Args)]
pub(crate) struct AttachTo {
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

impl AttachTo {
    /// Ends with the container's exit code, or 0 when it was left.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let keys = run::detach_keys(self.detach_keys.as_deref())?;
        let how = Attaching {
            stdin: !self.no_stdin,
            sig_proxy: self.sig_proxy,
            keys,
            from: Begin::Now,
        };
        let code = attach(session, &self.name, how).await?;
        Ok(code.unwrap_or(OK))
    }
}

/// How somebody takes part in a container that was started already.
#[derive(Debug, Default)]
pub(crate) struct Attaching {
    /// Whether what is typed is sent, when the container takes it.
    pub(crate) stdin: bool,
    /// Whether signals are passed on.
    pub(crate) sig_proxy: bool,
    /// What leaves a terminal.
    pub(crate) keys: DetachKeys,
    /// What is shown. From its start, it may have ended already.
    pub(crate) from: Begin,
}

/// Takes part in a running container until it ends: its exit code. Nothing when it was left and goes on.
pub(crate) async fn attach(
    session: &Session,
    name: &str,
    how: Attaching,
) -> Result<Option<u8>, Failure> {
    let host = session.host().await?;
    let container = host.inspect_container(name).await?;
    if how.from == Begin::Now && !container.state.is_running() {
        return Err(Error::conflict(format!(
            "container {} is not running: start it with `orc start -a {}`",
            container.name, container.name
        ))
        .into());
    }
    let wishes = StdioOptions {
        stdin: how.stdin && container.spec.open_stdin,
        stdout: true,
        stderr: true,
        tty: container.spec.tty,
        detach: how.keys,
    };
    let (id, tty) = (container.id.as_str(), container.spec.tty);
    let raw = stdio::prepare(&wishes)?;
    let signals = stdio::signals(&*host, id, raw.is_some(), how.sig_proxy);
    let streams = host.attach_container(id, how.from).await?;
    let beside = async {
        let size = async {
            if tty {
                stdio::follow_container_size(&*host, id).await;
            }
        };
        futures_util::future::join(size, signals).await;
    };
    let ended = stdio::carry(streams, wishes, beside).await;
    drop(raw);
    if ended? == Ended::Detached {
        return Ok(None);
    }
    match host.wait_container(id, WaitFor::NotRunning).await {
        Ok(exit) => Ok(Some(exit_code(exit.code))),
        // It removed itself; its code went with it.
        Err(error) if error.kind() == Kind::NotFound => Ok(Some(OK)),
        Err(error) => Err(error.into()),
    }
}
