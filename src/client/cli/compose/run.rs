//! `compose run`: runs a one-off container of a service.

use std::collections::BTreeMap;

use clap::Args;
use orc_base::{Error, Result, words};
use orc_commands::exit::Outcome;
use orc_commands::input;
use orc_compose::model::Project;
use orc_compose::one_off::{RunOptions, environment};
use orc_deploy::commands;
use orc_host::container::Mount;
use orc_notation::flags::{mount, port};
use orc_terminal::terminal;

use crate::compose::up::{Pull, build_policy};
use crate::project::ProjectFlags;
use crate::session::Session;

/// Run a one-off command in a new service container
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  orc compose run --rm web python manage.py migrate")]
pub(crate) struct Run {
    /// Run in the background and print the container's ID
    #[arg(short, long)]
    detach: bool,
    /// Override the image's entrypoint
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Set an environment variable
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<String>,
    /// Keep standard input open
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    interactive: bool,
    /// Set a label
    #[arg(short, long, alias = "labels", value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Container name
    #[arg(long)]
    name: Option<String>,
    /// Do not start dependencies
    #[arg(long)]
    no_deps: bool,
    /// Do not allocate a TTY
    #[arg(short = 'T', long = "no-TTY", visible_alias = "no-tty")]
    no_tty: bool,
    /// Allocate a TTY (already the default)
    #[arg(short, long, hide = true)]
    tty: bool,
    /// Publish a port
    #[arg(short, long, value_name = "PORT")]
    publish: Vec<String>,
    /// Also publish the service's ports
    #[arg(short = 'P', long)]
    service_ports: bool,
    /// Give the container the service's network aliases
    #[arg(long)]
    use_aliases: bool,
    /// Image pull policy
    #[arg(long, value_enum, value_name = "WHEN")]
    pull: Option<Pull>,
    /// Build the image first, even if it exists
    #[arg(long)]
    build: bool,
    /// Suppress pull progress output
    #[arg(long)]
    quiet_pull: bool,
    /// Suppress build progress output
    #[arg(long)]
    quiet_build: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Remove containers of services that are not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Remove the container when it exits
    #[arg(long)]
    rm: bool,
    /// User to run as
    #[arg(short, long)]
    user: Option<String>,
    /// Bind mount a path or mount a volume
    #[arg(short, long, alias = "volumes", value_name = "VOLUME")]
    volume: Vec<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Add a Linux capability
    #[arg(long, value_name = "CAP")]
    cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, value_name = "CAP")]
    cap_drop: Vec<String>,
    /// Service, command and arguments
    #[arg(required = true, trailing_var_arg = true, value_names = ["SERVICE", "COMMAND"])]
    service_and_command: Vec<String>,
}

impl Run {
    fn options(&self, project: &Project, command: &[String]) -> Result<RunOptions> {
        let cwd = input::current_dir()?;
        let mounts = self
            .volume
            .iter()
            .map(|text| match mount::volume(text, &cwd)? {
                mount::Volume::Mount(mount) => Ok(mount),
                mount::Volume::Anonymous(target) => Ok(Mount::Volume {
                    name: String::new(),
                    target,
                    read_only: false,
                    no_copy: false,
                    subpath: None,
                    labels: BTreeMap::new(),
                    driver: String::new(),
                    options: BTreeMap::new(),
                }),
            });
        let ports = self.publish.iter().map(|text| port::publish(text));
        let files = self.env_from_file.iter();
        let files = files.map(|name| Ok((name.clone(), crate::env_files::read_dotenv(name)?)));
        let files = files.collect::<Result<Vec<_>>>()?;
        Ok(RunOptions {
            command: command.to_vec(),
            entrypoint: self.entrypoint.as_deref().map(words::split).transpose()?,
            environment: environment(project, &self.env, &files)?,
            mounts: mounts.collect::<Result<_>>()?,
            ports: ports.collect::<Result<Vec<_>>>()?.concat(),
            service_ports: self.service_ports,
            use_aliases: self.use_aliases,
            user: self.user.clone(),
            working_dir: self.workdir.clone(),
            name: self.name.clone(),
            labels: self.label.clone(),
            cap_add: self.cap_add.clone(),
            cap_drop: self.cap_drop.clone(),
            tty: Some(self.has_tty(project.as_docker)),
            interactive: self.interactive,
            remove: self.rm,
            no_deps: self.no_deps,
            remove_orphans: self.remove_orphans,
            pull: self.pull.map(Into::into),
            build: build_policy(self.build, false, self.pull),
        })
    }

    fn has_tty(&self, as_docker: bool) -> bool {
        let on_terminal = terminal::stdin_is_terminal() && terminal::stdout_is_terminal();
        if as_docker {
            self.tty || (!self.no_tty && on_terminal)
        } else {
            !self.no_tty && !self.detach && on_terminal
        }
    }

    /// Rejects what Compose rejects.
    fn check_as_docker(&self, flags: &ProjectFlags) -> Result<()> {
        flags.check_conflicts(&[
            (
                self.service_ports && !self.publish.is_empty(),
                "--service-ports",
                "--publish",
            ),
            (self.tty && self.no_tty, "--tty", "--no-tty"),
        ])?;
        if self.label.iter().any(|label| !label.contains('=')) {
            return Err(Error::invalid("label must be set as KEY=VALUE"));
        }
        if self.tty && self.interactive && !terminal::stdin_is_terminal() {
            return Err(Error::invalid(
                "cannot attach stdin to a TTY-enabled container because stdin is not a terminal: remove `--tty`",
            ));
        }
        Ok(())
    }

    /// Exits with the command's exit code.
    pub(crate) async fn run(self, session: &Session, mut flags: ProjectFlags) -> Outcome {
        let Some((service, command)) = self.service_and_command.split_first() else {
            return Err(Error::invalid("a service is required").into());
        };
        if flags.as_docker() {
            self.check_as_docker(&flags)?;
        }
        flags.set_quiet(self.quiet_pull, self.quiet_build);
        if self.quiet || (self.quiet_build && !flags.as_docker()) {
            flags.progress = orc_terminal::progress::Mode::Quiet;
        }
        let services = std::slice::from_ref(service);
        let project = match flags.load_with_consent(session, services, false).await {
            // With only its name, the daemon runs the service as it was deployed.
            Err(error) if !flags.as_docker() => flags
                .load_or_name(services)
                .ok()
                .filter(|named| named.files.is_empty())
                .ok_or(error)?,
            loaded => loaded?,
        };
        let options = self.options(&project, command)?;
        let context = flags.open_for_change(session, &project).await?;
        commands::run(&context, service, options, self.detach).await
    }
}
