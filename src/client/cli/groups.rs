//! `orc container`, `orc image` and `orc builder`: Docker's management commands, which group the top-level
//! commands by object.

use clap::Subcommand;
use orc_commands::exit::Outcome;

use crate::build::options;
use crate::container::{commit, cp, exec, lifecycle, logs, ps, run, start, stats, status, update};
use crate::image::{images, transfer};
use crate::inspect;
use crate::session::Session;
use crate::system::prune;

/// Manage containers
#[derive(Debug, Subcommand)]
pub(crate) enum Containers {
    /// Attach to a running container's input and output
    Attach(start::AttachCommand),
    /// Create an image from a container's changes
    Commit(commit::Commit),
    /// Copy files between a container and the local filesystem
    Cp(cp::Cp),
    /// Create a container without starting it
    Create(Box<run::Create>),
    /// Show changes to a container's filesystem
    Diff(commit::Diff),
    /// Run a command in a running container
    Exec(exec::Exec),
    /// Export a container's filesystem as a tar archive
    Export(commit::Export),
    /// Show details of containers
    Inspect(inspect::InspectArgs),
    /// Send a signal to running containers
    Kill(lifecycle::Kill),
    /// Show or search the logs of containers
    Logs(logs::Logs),
    /// List containers
    #[command(visible_aliases = ["list", "ps"])]
    Ls(ps::Ps),
    /// Pause all processes in containers
    Pause(lifecycle::Pause),
    /// List the port mappings of a container
    Port(status::PortCommand),
    /// Remove all stopped containers
    Prune(prune::ContainerPrune),
    /// Rename a container
    Rename(lifecycle::Rename),
    /// Restart containers
    Restart(lifecycle::Stop),
    /// Remove containers
    #[command(visible_alias = "remove")]
    Rm(lifecycle::Rm),
    /// Run a command in a new container
    Run(Box<run::Run>),
    /// Start stopped containers
    Start(start::Start),
    /// Show live CPU, memory, network and I/O usage of containers
    Stats(stats::Stats),
    /// Stop running containers
    Stop(lifecycle::Stop),
    /// List the processes running in a container
    Top(status::Top),
    /// Resume paused containers
    Unpause(lifecycle::Pause),
    /// Update the resource limits and restart policy of containers
    Update(Box<update::Update>),
    /// Wait for containers to exit and print their exit codes
    Wait(lifecycle::Wait),
}

impl Containers {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Attach(command) => command.run(session).await,
            Self::Commit(command) => command.run(session).await,
            Self::Cp(command) => command.run(session).await,
            Self::Create(command) => command.run(session).await,
            Self::Diff(command) => command.run(session).await,
            Self::Export(command) => command.run(session).await,
            Self::Exec(command) => command.run(session).await,
            Self::Inspect(command) => command.run(session, inspect::Kind::Container).await,
            Self::Kill(command) => command.run(session).await,
            Self::Logs(command) => command.run(session).await,
            Self::Ls(command) => command.run(session).await,
            Self::Pause(command) => command.run(session).await,
            Self::Port(command) => command.run(session).await,
            Self::Prune(command) => command.run(session).await,
            Self::Rename(command) => command.run(session).await,
            Self::Restart(command) => command.restart(session).await,
            Self::Rm(command) => command.run(session).await,
            Self::Run(command) => command.run(session).await,
            Self::Start(command) => command.run(session).await,
            Self::Stats(command) => command.run(session).await,
            Self::Stop(command) => command.run(session).await,
            Self::Top(command) => command.run(session).await,
            Self::Unpause(command) => command.unpause(session).await,
            Self::Update(command) => command.run(session).await,
            Self::Wait(command) => command.run(session).await,
        }
    }
}

/// Manage images
#[derive(Debug, Subcommand)]
pub(crate) enum Images {
    /// Build an image from a Dockerfile
    Build(Box<options::Build>),
    /// Show the history of an image
    History(images::History),
    /// Create an image from a root filesystem tar archive
    Import(transfer::Import),
    /// Show details of images
    Inspect(inspect::InspectImages),
    /// Load images from a tar archive created by `save`
    Load(transfer::Load),
    /// List images
    #[command(visible_alias = "list")]
    Ls(images::List),
    /// Remove dangling images
    Prune(prune::ImagePrune),
    /// Pull an image from a registry
    Pull(transfer::Pull),
    /// Push an image to a registry
    Push(transfer::Push),
    /// Remove images
    #[command(visible_alias = "remove")]
    Rm(images::Remove),
    /// Save images to a tar archive
    Save(transfer::Save),
    /// Add a tag to an image
    Tag(images::Tag),
}

impl Images {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Build(command) => command.run(session).await,
            Self::History(command) => command.run(session).await,
            Self::Import(command) => command.run(session).await,
            Self::Inspect(command) => command.run(session).await,
            Self::Load(command) => command.run(session).await,
            Self::Ls(command) => command.run(session).await,
            Self::Prune(command) => command.run(session).await,
            Self::Pull(command) => command.run(session).await,
            Self::Push(command) => command.run(session).await,
            Self::Rm(command) => command.run(session).await,
            Self::Save(command) => command.run(session).await,
            Self::Tag(command) => command.run(session).await,
        }
    }
}
