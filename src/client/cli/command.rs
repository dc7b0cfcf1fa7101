//! The top-level command tree, argument parsing and dispatch.

use std::ffi::OsString;
use std::path::Path;

use clap::{ArgAction, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use orc_base::{Context, Error};
use orc_commands::exit::Outcome;
use orc_docker_api::version;
use orc_host::swarm::SourceKind;
use orc_terminal::{error, out, terminal};

use crate::apply::command::Apply;
use crate::apply::delete::Delete;
use crate::build::options;
use crate::client_flags::ClientFlags;
use crate::completion::script::Completion;
use crate::compose::command::{Compose, ShortDown, ShortPlan, ShortRollback, ShortUp};
use crate::container::{commit, cp, exec, lifecycle, logs, ps, run, start, stats, status, update};
use crate::context::Contexts;
use crate::endpoint::{DaemonEndpoint, LocalDaemon};
use crate::image::{images, login, registry, transfer};
use crate::kube::command::Kube;
use crate::man::Man;
use crate::plugins;
use crate::service::command::Service;
use crate::session::Session;
use crate::stacks::command::Stack;
use crate::swarm::secrets_configs::SecretOrConfigCommand;
use crate::swarm::{self, nodes, why};
use crate::system::{self, doctor, metering, ui};
use crate::{completion, context_group, groups, help, inspect, networks, routes, usage, volumes};

/// A container engine with built-in Compose, Swarm and Kubernetes
#[derive(Debug, Parser)]
#[command(
    name = "orc",
    version,
    max_term_width = 100,
    disable_version_flag = true,
    args_override_self = true,
    subcommand_required = true,
    arg_required_else_help = true
)]
pub(crate) struct Cli {
    /// Print the version
    #[arg(short = 'V', visible_short_alias = 'v', long, action = ArgAction::Version)]
    version: Option<bool>,
    #[command(flatten)]
    endpoint: DaemonEndpoint,
    #[command(flatten)]
    client: ClientFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start or update a Compose project (`compose up`)
    Up(Box<ShortUp>),
    /// Stop and remove a Compose project (`compose down`)
    Down(Box<ShortDown>),
    /// Show what `up` would change, and why (`compose plan`)
    Plan(Box<ShortPlan>),
    /// Roll back to a previous revision (`compose rollback`)
    Rollback(Box<ShortRollback>),
    /// Manage multi-container applications with Compose
    Compose(Box<Compose>),
    /// Manage Git sources, which deploy a project after each push
    #[command(subcommand)]
    Source(crate::source::command::Sources),

    /// Run a command in a new container
    Run(Box<run::Run>),
    /// Run a command or a shell in a container or a service
    Exec(exec::Exec),
    /// Open a shell with tools beside a container or an image
    Debug(Box<crate::container::debug::DebugShell>),
    /// List containers
    Ps(ps::Ps),
    /// Show or search the logs of containers and services
    Logs(logs::Logs),
    /// Create a container without starting it
    Create(Box<run::Create>),
    /// Start stopped containers
    Start(start::Start),
    /// Stop running containers
    Stop(lifecycle::Stop),
    /// Restart containers or services
    Restart(lifecycle::Stop),
    /// Send a signal to running containers
    Kill(lifecycle::Kill),
    /// Remove containers
    Rm(lifecycle::Rm),
    /// Attach to a running container's input and output
    Attach(start::AttachCommand),
    /// Wait for containers to exit and print their exit codes
    Wait(lifecycle::Wait),
    /// Pause all processes in containers
    Pause(lifecycle::Pause),
    /// Resume paused containers
    Unpause(lifecycle::Pause),
    /// Rename a container
    Rename(lifecycle::Rename),
    /// Update the resource limits and restart policy of containers
    Update(Box<update::Update>),
    /// List the processes running in a container
    Top(status::Top),
    /// Show live CPU, memory, network and I/O usage of containers
    Stats(stats::Stats),
    /// List the port mappings of a container
    Port(status::PortCommand),
    /// Copy files between a container and the local filesystem
    Cp(cp::Cp),
    /// Show changes to a container's filesystem
    Diff(commit::Diff),
    /// Export a container's filesystem as a tar archive
    Export(commit::Export),
    /// Create an image from a container's changes
    Commit(commit::Commit),
    /// Manage containers
    #[command(subcommand)]
    Container(groups::Containers),

    /// Build an image from a Dockerfile
    Build(Box<options::Build>),
    /// List images
    Images(images::List),
    /// Pull an image from a registry
    Pull(transfer::Pull),
    /// Push an image to a registry
    Push(transfer::Push),
    /// Add a tag to an image
    Tag(images::Tag),
    /// Remove images
    Rmi(images::Remove),
    /// Show the history of an image
    History(images::History),
    /// Create an image from a root filesystem tar archive
    Import(transfer::Import),
    /// Save images to a tar archive
    Save(transfer::Save),
    /// Load images from a tar archive created by `save`
    Load(transfer::Load),
    /// Manage images
    #[command(subcommand)]
    Image(groups::Images),
    /// Manage builds and the build cache
    #[command(visible_alias = "buildx")]
    Builder(crate::build::builder::Builder),

    /// Log in to a registry
    Login(login::Login),
    /// Log out of a registry
    Logout(login::Logout),
    /// Serve local images as a registry, or list remote tags
    #[command(subcommand)]
    Registry(registry::Registry),

    /// Manage networks
    #[command(subcommand)]
    Network(networks::Networks),
    /// Show HTTP routes and their traffic
    #[command(subcommand)]
    Route(routes::Routes),
    /// Test the receivers of alerts
    #[command(subcommand)]
    Alerts(crate::alerts::Alerts),
    /// Manage volumes
    #[command(subcommand)]
    Volume(volumes::Volumes),
    Backup(crate::backup::command::Backup),

    /// Create, join and manage a cluster
    #[command(subcommand)]
    Swarm(swarm::Swarm),
    /// Manage cluster nodes
    #[command(subcommand)]
    Node(nodes::Nodes),
    /// Manage cluster services
    #[command(subcommand)]
    Service(Service),
    /// Manage cluster secrets
    #[command(subcommand)]
    Secret(SecretOrConfigCommand),
    /// Manage cluster configs
    #[command(subcommand)]
    Config(SecretOrConfigCommand),
    /// Manage stacks (Compose projects deployed to the cluster)
    #[command(arg_required_else_help = true)]
    Stack {
        // Docker ignores it too.
        #[arg(long, hide = true, global = true)]
        orchestrator: Option<String>,
        #[command(subcommand)]
        command: Stack,
    },
    /// Create or update cluster resources from files
    Apply(Box<Apply>),
    /// Delete the cluster resources defined in files
    Delete(Box<Delete>),
    /// Manage kubectl access to the cluster
    Kube(Kube),
    /// Explain the state and placement of a service, container or pod
    Why(why::Why),

    /// Open the web dashboard
    Ui(ui::Ui),
    /// Show details of containers, images and other objects
    Inspect(inspect::Inspect),
    /// Stream events from the daemon
    Events(status::Events),
    /// Show the CPU time and memory used by each project or namespace
    Usage(metering::Usage),
    /// Show system-wide information
    Info(system::Info),
    /// Check the host and the cluster, and list all problems
    Doctor(doctor::Doctor),
    /// Show the client and daemon versions
    Version(system::Version),
    /// Install orc as a service, free disk space and check storage
    #[command(subcommand)]
    System(system::System),
    /// Manage contexts: the servers that `--context` selects
    #[command(subcommand)]
    Context(Contexts),
    /// Generate a shell completion script
    Completion(Completion),
    /// Write the man pages to a directory
    #[command(hide = true)]
    Man(Man),
}

/// Builds the full clap command tree.
pub fn tree(local: &dyn LocalDaemon) -> clap::Command {
    local.add_commands(Cli::command())
}

/// Runs the command line and exits the process.
pub fn main(args: &[OsString], local: &'static dyn LocalDaemon) -> ! {
    if completion::answer(
        args,
        || tree(local),
        |matches| endpoint(args, matches, local),
    ) {
        out::exit(0);
    }
    terminal::enable_escapes();
    let outcome = match parse_fast_path(args) {
        Some(matches) => dispatch(args, matches, local),
        None => parse_and_run(args, local),
    };
    let code = match outcome {
        Ok(code) => code,
        Err(failure) => {
            failure.error.iter().for_each(error::print);
            failure.code
        }
    };
    out::exit(code.into())
}

fn is_docker(args: &[OsString]) -> bool {
    let program = args
        .first()
        .and_then(|arg| Path::new(arg).file_name()?.to_str());
    matches!(program, Some("docker" | "docker.exe"))
}

fn parse_and_run(args: &[OsString], local: &'static dyn LocalDaemon) -> Outcome {
    if is_docker(args) {
        if matches!(args, [_, flag] if flag == "-v" || flag == "--version") {
            let version = version::equivalent(version::ENGINE, env!("CARGO_PKG_VERSION"));
            out::line(&format!(
                "Docker version {version}, build {}",
                orc_base::commit::get()
            ));
            return Ok(0);
        }
        if let Ok(matches) = global_flags()
            .allow_external_subcommands(true)
            .try_get_matches_from(args)
        {
            let endpoint = endpoint(args, &matches, local)?;
            if let Some(plugin) = plugins::find(&endpoint, &matches, || tree(local)) {
                return block_on(plugins::run(&endpoint, &plugin, args));
            }
        }
    }
    if args.len() == 1 && !is_docker(args) {
        out::bytes(help::short(&tree(local)).as_bytes());
        return Ok(0);
    }
    let command = || help::with_grouped_help(tree(local));
    usage::parse(&command, args, is_docker(args))
        .map_or_else(Ok, |matches| dispatch(args, matches, local))
}

fn global_flags() -> clap::Command {
    let root = clap::Command::new("orc").args_override_self(true);
    ClientFlags::augment_args(DaemonEndpoint::augment_args(root))
}

fn endpoint(
    args: &[OsString],
    matches: &ArgMatches,
    local: &'static dyn LocalDaemon,
) -> Result<DaemonEndpoint, Error> {
    let mut endpoint = DaemonEndpoint {
        client: from_matches(matches)?,
        local,
        ..from_matches(matches)?
    };
    if let Some(directory) = &endpoint.client.config {
        // SAFETY: no other thread has been started. Credential helpers read the variable too.
        unsafe { std::env::set_var("DOCKER_CONFIG", directory) };
    }
    endpoint.client.as_docker = is_docker(args);
    Ok(endpoint)
}

fn dispatch(
    args: &[OsString],
    mut matches: ArgMatches,
    local: &'static dyn LocalDaemon,
) -> Outcome {
    let mut endpoint = endpoint(args, &matches, local)?;
    crate::environment::apply(&mut endpoint, &matches)?;
    crate::selection_flags::repeat(&endpoint, &matches);
    if let Some(outcome) = local.run(&matches, &endpoint) {
        return outcome;
    }
    if let Some(order) = context_group::Order::of(&matches)
        && let Some(members) = endpoint.group_members()
    {
        let command = async |session: &Session| {
            let select = || crate::selection_flags::repeat(&session.endpoint, &matches);
            select();
            let outcome = from_matches::<Command>(&matches)?.run(session).await;
            // For the error. Other members may have run in the meantime.
            select();
            outcome
        };
        return block_on(context_group::run(&endpoint, members, order, command));
    }
    let command = Command::from_arg_matches_mut(&mut matches)
        .map_err(|error| Error::invalid(error.to_string()))?;
    if let Command::Up(_) | Command::Down(_) | Command::Plan(_) | Command::Compose(_) = command {
        local.use_fast_allocator();
    }
    block_on(command.run(&Session::new(endpoint)))
}

/// Converts clap matches to a typed struct.
pub fn from_matches<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, Error> {
    T::from_arg_matches(matches).map_err(|error| Error::invalid(error.to_string()))
}

/// Parses a common command without building the full tree, which would take a third of the startup time.
/// Help, errors and all other commands are left to the full parser.
fn parse_fast_path(args: &[OsString]) -> Option<ArgMatches> {
    let command = match args.get(1)?.to_str()? {
        "run" => run::Run::augment_args(clap::Command::new("run")),
        "exec" => exec::Exec::augment_args(clap::Command::new("exec")),
        "ps" => ps::Ps::augment_args(clap::Command::new("ps")),
        "up" => ShortUp::augment_args(clap::Command::new("up")),
        "down" => ShortDown::augment_args(clap::Command::new("down")),
        "compose" => Compose::augment_args(clap::Command::new("compose")),
        _ => return None,
    };
    global_flags()
        .subcommand(command)
        .try_get_matches_from(args)
        .ok()
}

/// Runs a command to completion on a new runtime.
pub fn block_on(command: impl Future<Output = Outcome>) -> Outcome {
    // One thread is enough for a command that waits for a daemon, and it starts faster.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.context(|| "start")?;
    let outcome = runtime.block_on(command);
    // Do not wait for a pending read of stdin.
    runtime.shutdown_background();
    outcome
}

impl Command {
    async fn run(self, session: &Session) -> Outcome {
        let endpoint = &session.endpoint;
        match self {
            Self::Up(command) => command.run(session).await,
            Self::Down(command) => command.run(session).await,
            Self::Plan(command) => command.run(session).await,
            Self::Rollback(command) => command.run(session).await,
            Self::Compose(command) => command.run(session).await,
            Self::Source(command) => command.run(session).await,
            Self::Run(command) => command.run(session).await,
            Self::Exec(command) => command.run(session).await,
            Self::Debug(command) => command.run(session).await,
            Self::Ps(command) => command.run(session).await,
            Self::Logs(command) => command.run(session).await,
            Self::Create(command) => command.run(session).await,
            Self::Start(command) => command.run(session).await,
            Self::Stop(command) => command.run(session).await,
            Self::Restart(command) => command.restart(session).await,
            Self::Kill(command) => command.run(session).await,
            Self::Rm(command) => command.run(session).await,
            Self::Attach(command) => command.run(session).await,
            Self::Wait(command) => command.run(session).await,
            Self::Pause(command) => command.run(session).await,
            Self::Unpause(command) => command.unpause(session).await,
            Self::Rename(command) => command.run(session).await,
            Self::Update(command) => command.run(session).await,
            Self::Top(command) => command.run(session).await,
            Self::Stats(command) => command.run(session).await,
            Self::Port(command) => command.run(session).await,
            Self::Cp(command) => command.run(session).await,
            Self::Diff(command) => command.run(session).await,
            Self::Export(command) => command.run(session).await,
            Self::Commit(command) => command.run(session).await,
            Self::Container(command) => command.run(session).await,
            Self::Build(command) => command.run(session).await,
            Self::Builder(command) => command.run(session).await,
            Self::Images(command) => command.run(session).await,
            Self::Pull(command) => command.run(session).await,
            Self::Push(command) => command.run(session).await,
            Self::Tag(command) => command.run(session).await,
            Self::Rmi(command) => command.run(session).await,
            Self::History(command) => command.run(session).await,
            Self::Import(command) => command.run(session).await,
            Self::Save(command) => command.run(session).await,
            Self::Load(command) => command.run(session).await,
            Self::Image(command) => command.run(session).await,
            Self::Login(command) => command.run(session).await,
            Self::Logout(command) => command.run(session).await,
            Self::Registry(command) => command.run(session).await,
            Self::Network(command) => command.run(session).await,
            Self::Alerts(command) => command.run(session).await,
            Self::Route(command) => command.run(session).await,
            Self::Volume(command) => command.run(session).await,
            Self::Backup(command) => command.run(session).await,
            Self::Swarm(command) => command.run(session).await,
            Self::Node(command) => command.run(session).await,
            Self::Service(command) => command.run(session).await,
            Self::Secret(command) => command.run(session, SourceKind::Secret).await,
            Self::Config(command) => command.run(session, SourceKind::Config).await,
            Self::Stack {
                command,
                orchestrator: _,
            } => command.run(session).await,
            Self::Apply(command) => command.run(session).await,
            Self::Delete(command) => command.run(session).await,
            Self::Kube(command) => command.run(session).await,
            Self::Why(command) => command.run(session).await,
            Self::Ui(command) => command.run(session).await,
            Self::Usage(command) => command.run(session).await,
            Self::Inspect(command) => command.run(session).await,
            Self::Events(command) => command.run(session).await,
            Self::Info(command) => command.run(session).await,
            Self::Doctor(command) => command.run(session).await,
            Self::Version(command) => command.run(session).await,
            Self::System(command) => command.run(session).await,
            Self::Context(command) => command.run(endpoint).await,
            Self::Completion(command) => command.run(endpoint.client.as_docker),
            Self::Man(command) => command.run(tree(endpoint.local)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_path_matches_the_full_parser() {
        for line in [
            "orc run --rm -it -h name -v /a:/b -l a=b --name a --name b image sh -c true",
            "orc run --run-root /a image --help",
            "orc run --help",
            "orc run --unknown image",
            "orc exec -u 1 -e A=b web ls -l",
            "orc exec",
            "orc ps -aq --filter name=a",
            "orc up -d -f a.yaml -f b.yaml --scale web=2 --cluster web",
            "orc up -h",
            "orc down -t 0 -t 1 -v --data-root /a",
            "orc compose -p a -p b --profile c config --format json --format yaml",
            "orc compose run --rm -e A=b web sh -c true",
            "orc compose logs -f --run-root /a web",
            "orc compose help up",
            "orc compose",
        ] {
            let args = Vec::from_iter(line.split(' ').map(OsString::from));
            let expected = Cli::try_parse_from(&args).ok();
            let fast = parse_fast_path(&args).map(|matches| Cli {
                version: None,
                endpoint: from_matches(&matches).unwrap(),
                client: from_matches(&matches).unwrap(),
                command: from_matches(&matches).unwrap(),
            });
            assert_eq!(format!("{fast:?}"), format!("{expected:?}"), "{line}");
        }
    }
}
