//! All commands, and the way from what was typed to one of them.

use std::ffi::OsString;
use std::path::Path;

use clap::{ArgAction, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use orc_base::{Context, Error};
use orc_client::exit::Outcome;
use orc_host::swarm::SourceKind;
use orc_ui::{error, out, terminal};

use crate::apply::command::Apply;
use crate::apply::delete::Delete;
use crate::build::options;
use crate::client_flags::ClientFlags;
use crate::completion::{Completion, Man};
use crate::compose::command::{Compose, ShortDown, ShortPlan, ShortUp};
use crate::container::{commit, cp, exec, lifecycle, logs, ps, run, start, stats, status, update};
use crate::context::Contexts;
use crate::endpoint::{DaemonEndpoint, LocalDaemon};
use crate::image::{images, login, registry, transfer};
use crate::kube::command::Kube;
use crate::service::command::Service;
use crate::session::Session;
use crate::stacks::command::Stack;
use crate::swarm::sources::Sources;
use crate::swarm::{self, nodes, why};
use crate::system::{self, doctor, metering, ui};
use crate::{groups, help, inspect, networks, routes, usage, volumes};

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
    place: DaemonEndpoint,
    #[command(flatten)]
    client: ClientFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create and start a Compose project (`compose up`)
    Up(Box<ShortUp>),
    /// Stop and remove a Compose project (`compose down`)
    Down(Box<ShortDown>),
    /// Show what `up` would change, and why (`compose plan`)
    Plan(Box<ShortPlan>),
    /// Manage multi-container applications with Compose
    Compose(Box<Compose>),

    /// Run a command in a new container
    Run(Box<run::Run>),
    /// Run a command in a running container
    Exec(exec::Exec),
    /// List containers
    Ps(ps::Ps),
    /// Show or search the logs of containers
    Logs(logs::Logs),
    /// Create a container without starting it
    Create(Box<run::Create>),
    /// Start stopped containers
    Start(start::Start),
    /// Stop running containers
    Stop(lifecycle::Stop),
    /// Restart containers
    Restart(lifecycle::Stop),
    /// Send a signal to running containers
    Kill(lifecycle::Kill),
    /// Remove containers
    Rm(lifecycle::Rm),
    /// Attach to a running container's input and output
    Attach(start::AttachTo),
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
    Port(status::PortOf),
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
    #[command(subcommand, visible_alias = "buildx")]
    Builder(groups::Builder),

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
    /// Manage volumes
    #[command(subcommand)]
    Volume(volumes::Volumes),

    /// Manage the swarm cluster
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
    Secret(Sources),
    /// Manage cluster configs
    #[command(subcommand)]
    Config(Sources),
    /// Manage stacks (Compose projects deployed to the cluster)
    #[command(arg_required_else_help = true)]
    Stack {
        // Docker ignores it too.
        #[arg(long, hide = true, global = true)]
        orchestrator: Option<String>,
        #[command(subcommand)]
        verb: Stack,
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
    /// Check this host for container and cluster setup problems
    Doctor(doctor::Doctor),
    /// Show the client and daemon versions
    Version(system::Version),
    /// Manage disk usage, storage checks and the systemd service
    #[command(subcommand)]
    System(system::System),
    /// Manage contexts (named daemon addresses)
    #[command(subcommand)]
    Context(Contexts),
    /// Generate a shell completion script
    Completion(Completion),
    /// Write the man pages to a directory
    #[command(hide = true)]
    Man(Man),
}

/// The definitions of all commands.
pub fn tree(local: &dyn LocalDaemon) -> clap::Command {
    local.add_commands(Cli::command())
}

/// Runs what was typed and ends the process.
pub fn main(words: &[OsString], local: &'static dyn LocalDaemon) -> ! {
    terminal::enable_escapes();
    let parse = || usage::parse(&|| help::grouped(tree(local)), words);
    let outcome = match parse_frequent(words).map_or_else(parse, Ok) {
        Ok(matches) => dispatch(words, matches, local),
        Err(code) => Ok(code),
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

fn dispatch(
    words: &[OsString],
    mut matches: ArgMatches,
    local: &'static dyn LocalDaemon,
) -> Outcome {
    let mut place = DaemonEndpoint {
        client: read(&matches)?,
        local,
        ..read(&matches)?
    };
    if let Some(directory) = &place.client.config {
        // SAFETY: no other thread has been started. Credential helpers read the variable too.
        unsafe { std::env::set_var("DOCKER_CONFIG", directory) };
    }
    let program = words
        .first()
        .and_then(|word| Path::new(word).file_name()?.to_str());
    place.client.as_docker = matches!(program, Some("docker" | "docker.exe"));
    if let Some(outcome) = local.run(&matches, &place) {
        return outcome;
    }
    let command = Command::from_arg_matches_mut(&mut matches)
        .map_err(|error| Error::invalid(error.to_string()))?;
    if let Command::Up(_) | Command::Down(_) | Command::Plan(_) | Command::Compose(_) = command {
        local.use_fast_allocator();
    }
    block_on(command.run(place))
}

/// The typed form of flags that clap has accepted.
pub fn read<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, Error> {
    T::from_arg_matches(matches).map_err(|error| Error::invalid(error.to_string()))
}

/// Parses a frequent command without defining the others, which would take a third of the program's start.
/// Help, errors and everything else are left to the full parser.
fn parse_frequent(words: &[OsString]) -> Option<ArgMatches> {
    let command = match words.get(1)?.to_str()? {
        "run" => run::Run::augment_args(clap::Command::new("run")),
        "exec" => exec::Exec::augment_args(clap::Command::new("exec")),
        "ps" => ps::Ps::augment_args(clap::Command::new("ps")),
        "up" => ShortUp::augment_args(clap::Command::new("up")),
        "down" => ShortDown::augment_args(clap::Command::new("down")),
        "compose" => Compose::augment_args(clap::Command::new("compose")),
        _ => return None,
    };
    let root = clap::Command::new("orc").args_override_self(true);
    let root = ClientFlags::augment_args(DaemonEndpoint::augment_args(root));
    root.subcommand(command).try_get_matches_from(words).ok()
}

/// Runs a command to its end.
pub fn block_on(command: impl Future<Output = Outcome>) -> Outcome {
    // One thread is enough for a command that waits for a daemon, and it starts at once.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.context(|| "start")?;
    let outcome = runtime.block_on(command);
    // A read of standard input may still be under way; it ends with the process.
    runtime.shutdown_background();
    outcome
}

impl Command {
    /// Leads to the command.
    async fn run(self, place: DaemonEndpoint) -> Outcome {
        let session = &Session::new(place.clone());
        match self {
            Self::Up(verb) => verb.run(session).await,
            Self::Down(verb) => verb.run(session).await,
            Self::Plan(verb) => verb.run(session).await,
            Self::Compose(verb) => verb.run(session).await,
            Self::Run(verb) => verb.run(session).await,
            Self::Exec(verb) => verb.run(session).await,
            Self::Ps(verb) => verb.run(session).await,
            Self::Logs(verb) => verb.run(session).await,
            Self::Create(verb) => verb.run(session).await,
            Self::Start(verb) => verb.run(session).await,
            Self::Stop(verb) => verb.run(session).await,
            Self::Restart(verb) => verb.restart(session).await,
            Self::Kill(verb) => verb.run(session).await,
            Self::Rm(verb) => verb.run(session).await,
            Self::Attach(verb) => verb.run(session).await,
            Self::Wait(verb) => verb.run(session).await,
            Self::Pause(verb) => verb.run(session).await,
            Self::Unpause(verb) => verb.unpause(session).await,
            Self::Rename(verb) => verb.run(session).await,
            Self::Update(verb) => verb.run(session).await,
            Self::Top(verb) => verb.run(session).await,
            Self::Stats(verb) => verb.run(session).await,
            Self::Port(verb) => verb.run(session).await,
            Self::Cp(verb) => verb.run(session).await,
            Self::Diff(verb) => verb.run(session).await,
            Self::Export(verb) => verb.run(session).await,
            Self::Commit(verb) => verb.run(session).await,
            Self::Container(verb) => verb.run(session).await,
            Self::Build(verb) => verb.run(session).await,
            Self::Builder(verb) => verb.run(session).await,
            Self::Images(verb) => verb.run(session).await,
            Self::Pull(verb) => verb.run(session).await,
            Self::Push(verb) => verb.run(session).await,
            Self::Tag(verb) => verb.run(session).await,
            Self::Rmi(verb) => verb.run(session).await,
            Self::History(verb) => verb.run(session).await,
            Self::Import(verb) => verb.run(session).await,
            Self::Save(verb) => verb.run(session).await,
            Self::Load(verb) => verb.run(session).await,
            Self::Image(verb) => verb.run(session).await,
            Self::Login(verb) => verb.run(session).await,
            Self::Logout(verb) => verb.run(session).await,
            Self::Registry(verb) => verb.run(session).await,
            Self::Network(verb) => verb.run(session).await,
            Self::Route(verb) => verb.run(session).await,
            Self::Volume(verb) => verb.run(session).await,
            Self::Swarm(verb) => verb.run(session).await,
            Self::Node(verb) => verb.run(session).await,
            Self::Service(verb) => verb.run(session).await,
            Self::Secret(verb) => verb.run(session, SourceKind::Secret).await,
            Self::Config(verb) => verb.run(session, SourceKind::Config).await,
            Self::Stack {
                verb,
                orchestrator: _,
            } => verb.run(session).await,
            Self::Apply(verb) => verb.run(session).await,
            Self::Delete(verb) => verb.run(session).await,
            Self::Kube(verb) => verb.run(session).await,
            Self::Why(verb) => verb.run(session).await,
            Self::Ui(verb) => verb.run(session).await,
            Self::Usage(verb) => verb.run(session).await,
            Self::Inspect(verb) => verb.run(session).await,
            Self::Events(verb) => verb.run(session).await,
            Self::Info(verb) => verb.run(session).await,
            Self::Doctor(verb) => verb.run(session).await,
            Self::Version(verb) => verb.run(session).await,
            Self::System(verb) => verb.run(session).await,
            Self::Context(verb) => verb.run(&place).await,
            Self::Completion(verb) => verb.run(tree(place.local)),
            Self::Man(verb) => verb.run(tree(place.local)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_commands_parse_as_with_all_definitions() {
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
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            let expected = Cli::try_parse_from(&words).ok();
            let frequent = parse_frequent(&words).map(|matches| Cli {
                version: None,
                place: read(&matches).unwrap(),
                client: read(&matches).unwrap(),
                command: read(&matches).unwrap(),
            });
            assert_eq!(format!("{frequent:?}"), format!("{expected:?}"), "{line}");
        }
    }
}
