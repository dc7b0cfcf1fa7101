//! `debug`: runs a shell or a command from a tools image beside a container or an image.

use clap::Args;
use orc_base::{Error, Kind, Result};
use orc_commands::cluster::any_task_container;
use orc_commands::exit::{COMMAND_NOT_FOUND, Failure, Outcome};
use orc_commands::{attach, image, settings};
use orc_deploy::containers::Target;
use orc_docker_api::Client;
use orc_host::exec::{DebugSpec, DebugTarget, ExecSpec};
use orc_host::{Containers, Execs, Host};
use orc_notation::reference::Reference;
use orc_terminal::progress::Mode;
use orc_terminal::{escape, out, terminal};

use crate::container::exec::SHELL;
use crate::container::targets;
use crate::project::{ProjectFlags, ServiceFlags};
use crate::session::Session;

/// Open a shell with tools beside a container or an image
#[derive(Debug, Args)]
#[command(
    after_help = "The target's files are in /target, and its variables are set. A running container also shares its\n\
    processes and network. Changes to a stopped container or an image are discarded.\n\n\
    Examples:\n  \
    orc debug web                             open a shell beside the container or service `web`\n  \
    orc debug web netstat -ltn\n  \
    orc debug --image nicolaka/netshoot web   bring other tools\n  \
    orc debug app:1 ls /target/etc            look into an image"
)]
pub(crate) struct DebugShell {
    /// Image with the tools; pulled if it is missing
    #[arg(long, env = "ORC_DEBUG_IMAGE", default_value = "busybox")]
    image: String,
    /// Run a shell script instead of COMMAND
    #[arg(
        short = 'c',
        long = "command",
        value_name = "SCRIPT",
        conflicts_with = "command"
    )]
    script: Option<String>,
    /// Set an environment variable; NAME alone takes its value from your shell
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Give the command all capabilities
    #[arg(long)]
    privileged: bool,
    /// User to run as instead of root: UID[:GID], or a name in the tools image
    #[arg(short, long)]
    user: Option<String>,
    /// Keep standard input open (already the default)
    #[arg(short, long, hide = true)]
    interactive: bool,
    /// Allocate a TTY (already the default in a terminal)
    #[arg(short, long, hide = true)]
    tty: bool,
    #[command(flatten)]
    project: ServiceFlags,
    /// Container, service, task or image
    name: String,
    /// Command and its arguments; a shell by default
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
}

impl DebugShell {
    /// Exits with the command's exit code.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let keys = settings::detach_keys(None)?;
        // A TTY would corrupt output that goes to a file or a pipe.
        let tty = terminal::stdin_is_terminal() && terminal::stdout_is_terminal();
        let mut env = Vec::from_iter(tty.then(|| "PS1=debug:$PWD# ".to_owned()));
        env.extend(crate::env_files::variables(&self.env, &[])?);
        let command = if self.command.is_empty() {
            vec![
                "sh".into(),
                "-c".into(),
                self.script.unwrap_or_else(|| SHELL.into()),
            ]
        } else {
            self.command
        };
        let client = session.client().await?;
        let flags = self.project.into_project_flags(session);
        let spec = DebugSpec {
            target: find(session, &*client, &flags, &self.name).await?,
            image: self.image,
            process: ExecSpec {
                command,
                env,
                user: self.user,
                privileged: self.privileged,
                tty,
                size: tty.then(terminal::size).flatten(),
                stdin: true,
                ..ExecSpec::default()
            },
        };
        let exec = create(&client, &spec).await?;
        attach::start_exec(&*client, &exec, &spec.process, keys).await
    }
}

/// Resolves `name` as for `exec`, but also to a container that has exited, and last to an image.
async fn find(
    session: &Session,
    host: &dyn Host,
    flags: &ProjectFlags,
    name: &str,
) -> Result<DebugTarget> {
    let name = &targets::own_name(session, name)?;
    let load = async || flags.load_running(session).await;
    let local = match targets::find(session, host, name, load).await {
        Ok(Target::Container(container)) => return Ok(DebugTarget::Container(container.id)),
        Ok(Target::Service(mut replicas)) => {
            replicas.sort_by_key(|replica| !replica.state.is_running());
            let first = replicas.swap_remove(0);
            // Another node may have a newer task.
            if first.state.is_running() || first.spec.sandbox.is_none() {
                return Ok(DebugTarget::Container(first.id));
            }
            Ok(DebugTarget::Container(first.id))
        }
        Err(error) if error.kind() == Kind::NotFound => Err(error),
        Err(error) => return Err(error),
    };
    let loaded = flags.load_or_name(&[]);
    // Many a service is named after an image, and files that do not load may have one.
    let is_no_service = match &loaded {
        Ok(project) => project.service(name).is_none(),
        Err(error) => error.kind() == Kind::NotFound || name.contains([':', '/', '@']),
    };
    let project = flags.or_running(session, loaded).await.ok();
    let (membership, project_name) = (
        session.membership().await?,
        project.as_ref().map(|project| &*project.name),
    );
    if session.is_manager().await
        && let Some(id) = any_task_container(&*membership, project_name, name).await?
    {
        targets::check_environment(session, &host.inspect_container(&id).await?)?;
        return Ok(DebugTarget::Container(id));
    }
    match local {
        Err(error) if is_no_service => find_image(host, name, error).await,
        local => local,
    }
}

async fn find_image(host: &dyn Host, name: &str, not_found: Error) -> Result<DebugTarget> {
    if !image::exists(host, name).await.unwrap_or(false) {
        if Reference::parse(name).is_err() {
            return Err(not_found);
        }
        if let Err(error) = image::pull(host, name, None, Mode::Auto).await {
            return Err(Error::not_found(format!(
                "{not_found}; it is no image either: {error}"
            )));
        }
    }
    Ok(DebugTarget::Image(name.into()))
}

/// Creates the session, after fetching the tools image if the target's host lacks it.
async fn create(client: &Client, spec: &DebugSpec) -> Result<String> {
    match client.create_debug(spec).await {
        Err(error) if error.kind() == Kind::NotFound => {}
        created => return created,
    }
    if let Some(container) = spec.target.container() {
        client.inspect_container(container).await?;
    }
    let fetched = async {
        let (steps, subject) = (
            client.fetch_debug_image(spec).await?,
            format!("Image {}", spec.image),
        );
        image::show_progress(steps, Mode::Auto, "pull", &subject).await
    };
    fetched.await.map_err(|error| {
        Error::new(
            error.kind(),
            format!("cannot get the tools image: {error}; select another with `--image`"),
        )
    })?;
    client.create_debug(spec).await
}

/// Points to this command after an exec has failed for a missing program.
pub(crate) fn suggest(session: &Session, name: &str, failure: &Failure) {
    if failure.code == COMMAND_NOT_FOUND
        && failure.error.is_none()
        && !session.endpoint.client.as_docker
    {
        out::note(&format!(
            "If the image lacks the program, `orc debug {}` opens a shell with tools beside it.",
            escape::line(name)
        ));
    }
}
