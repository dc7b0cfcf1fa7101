//! `exec`: runs a command in a running container.

use clap::Args;
use orc_base::{Error, Kind, Result};
use orc_commands::attach;
use orc_commands::exit::Outcome;
use orc_commands::settings;
use orc_deploy::containers::Target;
use orc_host::exec::ExecSpec;
use orc_terminal::terminal;

use crate::container::targets;
use crate::project::ServiceFlags;
use crate::session::Session;

/// The script that opens the best shell that a container has.
pub(super) const SHELL: &str = "command -v bash >/dev/null && exec bash; exec sh";

/// Run a command in a running container
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc exec web                 open a shell in the container or service `web`\n  \
    orc exec web cat /etc/hosts\n  \
    orc exec -it db psql         run an interactive command")]
pub(crate) struct Exec {
    /// Run the command in the background
    #[arg(short, long)]
    detach: bool,
    /// Key sequence for detaching from the command
    #[arg(long, value_name = "KEYS")]
    detach_keys: Option<String>,
    /// Set an environment variable; NAME alone takes its value from your shell
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Keep standard input open
    #[arg(short, long)]
    interactive: bool,
    /// Give the command all capabilities
    #[arg(long)]
    privileged: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    tty: bool,
    /// Do not allocate a TTY, as in `orc compose exec`
    #[arg(short = 'T', hide = true, conflicts_with = "tty")]
    no_tty: bool,
    /// User to run as: NAME|UID[:GROUP|GID]
    #[arg(short, long)]
    user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    #[command(flatten)]
    project: ServiceFlags,
    /// Container or service of the current Compose project, then the command and its arguments [default: bash, or else sh]
    #[arg(required = true, trailing_var_arg = true, value_names = ["NAME", "COMMAND"])]
    name_and_command: Vec<String>,
}

/// Splits the arguments of `exec` into a name and a command, which is a shell if they have none.
pub(crate) fn name_and_command(
    words: &[String],
    detach: bool,
    as_docker: bool,
) -> Result<(&String, Vec<String>)> {
    match words {
        [name] if !detach && !as_docker => {
            Ok((name, ["sh", "-c", SHELL].map(str::to_owned).into()))
        }
        [name, command @ ..] if !command.is_empty() => Ok((name, command.to_vec())),
        _ => Err(Error::invalid(
            "a command is required: add one after the name, such as `sh`",
        )),
    }
}

impl Exec {
    /// Exits with the command's exit code.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let as_docker = session.endpoint.client.as_docker;
        let (name, command) = name_and_command(&self.name_and_command, self.detach, as_docker)?;
        let keys = settings::detach_keys(self.detach_keys.as_deref())?;
        let host = session.host().await?;
        let flags = self.project.into_project_flags(session);
        let target = targets::find(session, &*host, name, async || {
            flags.load_running(session).await
        })
        .await;
        let (id, is_service) = match target {
            Ok(target) => {
                let is_service = matches!(target, Target::Service(_));
                (target.first().to_owned(), is_service)
            }
            Err(error) if error.kind() == Kind::NotFound => {
                let project = flags
                    .load_running(session)
                    .await
                    .ok()
                    .map(|project| project.name);
                let task = targets::find_task(session, project.as_deref(), name).await?;
                (task.ok_or(error)?, !as_docker)
            }
            Err(error) => return Err(error.into()),
        };
        let mut spec = ExecSpec {
            command,
            env: crate::env_files::variables(&self.env, &self.env_file)?,
            working_dir: self.workdir,
            user: self.user,
            tty: self.tty,
            stdin: self.interactive,
            stdout: true,
            stderr: true,
            privileged: self.privileged,
            ..ExecSpec::default()
        };
        if is_service || self.name_and_command.len() == 1 {
            // The defaults of `orc compose exec`. A TTY would corrupt output that goes to a file or a pipe.
            spec.stdin = !self.detach;
            spec.tty = !self.detach
                && !self.no_tty
                && terminal::stdin_is_terminal()
                && (self.tty || terminal::stdout_is_terminal());
        }
        let outcome = attach::exec(&*host, &id, spec, self.detach, keys).await;
        outcome.inspect_err(|failure| super::debug::suggest(session, name, failure))
    }
}
