//! `compose exec` and `compose attach`.

use clap::Args;
use orc_commands::attach::{self, AttachOptions};
use orc_commands::exit::{OK, Outcome};
use orc_commands::{input, settings};
use orc_deploy::containers;
use orc_deploy::options::not_in_dry_run;
use orc_host::exec::ExecSpec;
use orc_host::stream::Begin;
use orc_terminal::{escape, out, terminal};

use crate::container::exec::name_and_command;
use crate::project::ProjectFlags;
use crate::session::Session;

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
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Keep standard input open (already the default)
    #[arg(short, long, hide = true, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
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
    /// Service, command and arguments [default: bash, or else sh]
    #[arg(required = true, trailing_var_arg = true, value_names = ["SERVICE", "COMMAND"])]
    service_and_command: Vec<String>,
}

impl Exec {
    /// Exits with the command's exit code.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let (service, command) =
            name_and_command(&self.service_and_command, self.detach, flags.as_docker())?;
        let project = flags.or_running(session, flags.load_for_name()).await?;
        let context = flags.open_for_access(session, &project).await?;
        let container = containers::replica(&context, service, self.index).await?;
        if flags.dry_run {
            if !flags.as_docker() {
                let step = format!("run {} in {}", command.join(" "), container.name);
                out::line(&escape::line(&step));
            } else if !self.detach {
                return Err(not_in_dry_run("exec").into());
            }
            return Ok(OK);
        }
        // A TTY would corrupt output that goes to a file or a pipe.
        let on_terminal = terminal::stdin_is_terminal() && terminal::stdout_is_terminal();
        let variables = self
            .env
            .iter()
            .map(|text| match project.environment.get(text) {
                Some(value) => format!("{text}={value}"),
                None => text.clone(),
            });
        let spec = ExecSpec {
            command,
            env: input::variables(&Vec::from_iter(variables), &[])?,
            working_dir: self.workdir,
            user: self.user,
            tty: !self.no_tty && !self.detach && on_terminal,
            stdin: self.interactive && !self.detach,
            stdout: true,
            stderr: true,
            privileged: self.privileged,
            ..ExecSpec::default()
        };
        attach::exec(
            &*context.host,
            &container.id,
            spec,
            self.detach,
            settings::detach_keys(None)?,
        )
        .await
        .inspect_err(|failure| crate::container::debug::suggest(session, &container.name, failure))
    }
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
    /// Exits with the container's exit code, or 0 on detach.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_for_name()).await?;
        let context = flags.open_for_access(session, &project).await?;
        let container = containers::replica(&context, &self.service, self.index).await?;
        if flags.dry_run {
            return Err(not_in_dry_run("run").into());
        }
        let keys = settings::detach_keys(self.detach_keys.as_deref())?;
        let options = AttachOptions {
            stdin: !self.no_stdin,
            sig_proxy: self.sig_proxy,
            keys,
            from: Begin::Now,
        };
        let code = attach::attach(&*context.host, &container.id, options).await?;
        Ok(code.unwrap_or(OK))
    }
}
