//! `exec` and `attach` in a container of a service.

use clap::Args;
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::container::Container;
use orc_host::exec::ExecSpec;
use orc_host::stream::Begin;

use crate::cli::container::exec::{self, variables};
use crate::cli::container::run;
use crate::cli::container::start::{self, Attaching};
use crate::cli::container::target;
use crate::cli::failure::{OK, Outcome};
use crate::cli::parse::detach::DetachKeys;
use crate::cli::project::ProjectFlags;
use crate::cli::session::Session;
use orc_ui::terminal;

/// Run a command in a running service container
#[derive(Debug, Args)]
pub(crate) struct Exec {
    /// Run the command in the background
    #[arg(short, long)]
    detach: bool,
    /// Set an environment variable
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Index of the container, if the service has several replicas
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    index: u64,
    /// Do not allocate a TTY
    #[arg(short = 'T', long)]
    no_tty: bool,
    /// Keep standard input open (already the default)
    #[arg(short, long, hide = true)]
    interactive: bool,
    /// Allocate a TTY (already the default)
    #[arg(short, long, hide = true)]
    tty: bool,
    /// Give the process all capabilities
    #[arg(long)]
    privileged: bool,
    /// User to run as
    #[arg(short, long)]
    user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Service, command and arguments
    #[arg(required = true, num_args = 2.., trailing_var_arg = true, value_names = ["SERVICE", "COMMAND"])]
    service_and_command: Vec<String>,
}

impl Exec {
    /// Ends with the command's exit code.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let Some((service, command)) = self.service_and_command.split_first() else {
            return Err(Error::invalid("a service and a command are required").into());
        };
        let host = session.host().await?;
        let id = match one(&*host, flags, service, self.index).await {
            Ok(container) => container.id,
            Err(error) if error.kind() == Kind::NotFound => {
                let project = flags.load_or_name(&[])?.name;
                let task = target::task(session, Some(&project), service, self.index).await?;
                task.ok_or(error)?
            }
            Err(error) => return Err(error.into()),
        };
        let spec = ExecSpec {
            command: command.to_vec(),
            env: variables(&self.env, &[])?,
            working_dir: self.workdir,
            user: self.user,
            tty: !self.no_tty && !self.detach && terminal::stdin_is_terminal(),
            stdin: !self.detach,
            stdout: true,
            stderr: true,
            privileged: self.privileged,
            size: None,
        };
        exec::exec(&*host, &id, spec, self.detach, DetachKeys::default()).await
    }
}

/// The container of a service with a number; the first one that runs when it is 0.
pub(crate) async fn one(
    host: &dyn Host,
    flags: &ProjectFlags,
    service: &str,
    index: u64,
) -> Result<Container> {
    let project = flags.load_or_name(&[])?;
    if !project.services.is_empty() {
        project
            .service(service)
            .ok_or_else(|| project.no_such_service(service))?;
    }
    let containers = target::service(host, &project.name, service).await?;
    let wanted = |container: &Container| match index {
        0 => container.state.is_running(),
        index => target::number(container) == index,
    };
    containers
        .into_iter()
        .find(wanted)
        .ok_or_else(|| match index {
            0 => Error::not_found(format!(
                "service `{service}` is not running: start it with `orc up`"
            )),
            index => Error::not_found(format!(
                "service `{service}` has no container with index {index}"
            )),
        })
}

/// Attach to a running service container's input and output
#[derive(Debug, Args)]
pub(crate) struct Attach {
    /// Key sequence for detaching from the container
    #[arg(long, value_name = "KEYS")]
    detach_keys: Option<String>,
    /// Index of the container, if the service has several replicas
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    index: u64,
    /// Do not attach standard input
    #[arg(long)]
    no_stdin: bool,
    /// Forward signals to the process
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    sig_proxy: bool,
    /// Service name
    service: String,
}

impl Attach {
    /// Ends with the container's exit code, or 0 when it was left.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let host = session.host().await?;
        let container = one(&*host, flags, &self.service, self.index).await?;
        let keys = run::detach_keys(self.detach_keys.as_deref())?;
        let how = Attaching {
            stdin: !self.no_stdin,
            sig_proxy: self.sig_proxy,
            keys,
            from: Begin::Now,
        };
        let code = start::attach(session, &container.id, how).await?;
        Ok(code.unwrap_or(OK))
    }
}
