//! The subcommands of `orc compose` and their dispatch.

use clap::{Args, Subcommand};
use orc_commands::exit::{Outcome, or_interrupted};

use crate::compose::{
    alpha, bridge, build, cancel, config, copy, data, down, exec, forward, graph, history,
    lifecycle, lint, list, logs, outdated, pause, plan, publish, pull, push, rollback, run, status,
    up, watch,
};
use crate::project::ProjectFlags;
use crate::session::Session;

/// Run multi-container applications defined in a Compose file
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub(crate) struct Compose {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(subcommand)]
    command: ComposeCommand,
}

#[derive(Debug, Subcommand)]
enum ComposeCommand {
    /// Create and start the project
    Up(Box<up::Up>),
    /// Stop and remove the project
    Down(down::Down),
    /// Show what `up` would do, and why
    Plan(Box<plan::Plan>),
    /// Show the project's revision history
    History(history::History),
    /// Roll back to a previous revision
    Rollback(rollback::Rollback),
    Cancel(cancel::Cancel),
    Clone(crate::backup::clone::CloneProject),
    Outdated(outdated::Outdated),
    /// Build the project's images
    Build(build::Build),
    /// List the project's containers
    Ps(list::Ps),
    /// Show container logs
    Logs(logs::Logs),
    /// Run a command in a running service container
    Exec(exec::Exec),
    /// Run a one-off command in a new service container
    Run(Box<run::Run>),
    /// Attach to a running service container's input and output
    Attach(exec::Attach),
    /// Create the project's containers without starting them
    Create(up::Create),
    /// Start the project's containers
    Start(lifecycle::Start),
    /// Stop the project's containers
    Stop(lifecycle::Stop),
    /// Restart the project's containers
    Restart(lifecycle::Restart),
    /// Send a signal to the project's containers
    Kill(lifecycle::Kill),
    /// Remove the project's stopped containers
    Rm(lifecycle::Rm),
    /// Scale services
    Scale(lifecycle::Scale),
    /// Pause the project's containers
    Pause(pause::Pause),
    /// Unpause the project's containers
    Unpause(pause::Pause),
    /// Copy files between a service container and the local filesystem
    Cp(copy::Cp),
    /// Create an image from a service container
    Commit(copy::Commit),
    /// Export a service container's filesystem as a tar archive
    Export(copy::Export),
    /// Pull the project's images
    Pull(pull::Pull),
    /// Push the images that the project builds
    Push(push::Push),
    /// Publish the project to a registry as an OCI artifact
    Publish(publish::Publish),
    /// Validate and print the resolved Compose file
    #[command(visible_alias = "convert")]
    Config(Box<config::Config>),
    /// Check the Compose files for problems
    Lint(lint::Lint),
    /// Show a graph of services, dependencies, networks and volumes
    Graph(graph::Graph),
    /// List projects
    Ls(list::Ls),
    /// List the images used by the project's containers
    Images(list::Images),
    /// List the project's volumes
    Volumes(list::Volumes),
    Data(data::Data),
    /// Print the host address of a service's published port
    Port(status::PortCommand),
    /// Forward the project's ports and routes to localhost
    Forward(forward::Forward),
    /// Show the processes running in the project's containers
    Top(status::Top),
    /// Show CPU, memory and other resource usage of the project's containers
    Stats(status::Stats),
    /// Stream events from the project's containers
    Events(status::Events),
    /// Wait until the containers of the given services exit
    Wait(status::Wait),
    /// Start the project and watch its files for changes
    Watch(watch::Watch),
    /// Convert the project to other formats
    #[command(subcommand)]
    Bridge(bridge::Bridge),
    /// Run experimental Docker Compose commands
    #[command(subcommand, hide = true)]
    Alpha(alpha::Alpha),
    /// Show the orc version
    #[command(short_flag = 'v', long_flag = "version")]
    Version(status::Version),
}

impl ComposeCommand {
    /// Whether the command handles interrupt signals itself.
    fn handles_signals(&self) -> bool {
        matches!(
            self,
            Self::Up(_)
                | Self::Rollback(_)
                | Self::Exec(_)
                | Self::Run(_)
                | Self::Attach(_)
                | Self::Cp(_)
                | Self::Export(_)
                | Self::Watch(_)
        )
    }
}

impl Compose {
    pub(crate) async fn run(mut self, session: &Session) -> Outcome {
        self.project.prepare(session)?;
        match self.command.handles_signals() {
            true => self.dispatch(session).await,
            false => or_interrupted(self.dispatch(session)).await,
        }
    }

    /// `alpha dry-run` calls this recursively.
    async fn dispatch(self, session: &Session) -> Outcome {
        let project = self.project;
        match self.command {
            ComposeCommand::Up(command) => command.run(session, project).await,
            ComposeCommand::Down(command) => command.run(session, project).await,
            ComposeCommand::Plan(command) => command.run(session, project).await,
            ComposeCommand::History(command) => command.run(session, &project).await,
            ComposeCommand::Clone(command) => command.run(session, project).await,
            ComposeCommand::Rollback(command) => command.run(session, project).await,
            ComposeCommand::Cancel(command) => command.run(session, &project).await,
            ComposeCommand::Build(command) => command.run(session, project).await,
            ComposeCommand::Ps(command) => command.run(session, &project).await,
            ComposeCommand::Logs(command) => command.run(session, &project).await,
            ComposeCommand::Exec(command) => command.run(session, &project).await,
            ComposeCommand::Run(command) => command.run(session, project).await,
            ComposeCommand::Attach(command) => command.run(session, &project).await,
            ComposeCommand::Create(command) => command.run(session, project).await,
            ComposeCommand::Start(command) => command.run(session, project).await,
            ComposeCommand::Stop(command) => command.run(session, project).await,
            ComposeCommand::Restart(command) => command.run(session, project).await,
            ComposeCommand::Kill(command) => command.run(session, project).await,
            ComposeCommand::Rm(command) => command.run(session, project).await,
            ComposeCommand::Scale(command) => command.run(session, project).await,
            ComposeCommand::Pause(command) => command.run(session, &project, true).await,
            ComposeCommand::Unpause(command) => command.run(session, &project, false).await,
            ComposeCommand::Cp(command) => command.run(session, &project).await,
            ComposeCommand::Commit(command) => command.run(session, &project).await,
            ComposeCommand::Export(command) => command.run(session, &project).await,
            ComposeCommand::Pull(command) => command.run(session, project).await,
            ComposeCommand::Push(command) => command.run(session, project).await,
            ComposeCommand::Publish(command) => command.run(session, project).await,
            ComposeCommand::Bridge(command) => command.run(session, &project).await,
            ComposeCommand::Alpha(alpha::Alpha::DryRun(dry_run)) => {
                let command = dry_run.parse_subcommand()?;
                let mut project = project;
                project.dry_run = true;
                Box::pin(Self { project, command }.dispatch(session)).await
            }
            ComposeCommand::Alpha(command) => command.run(session, project).await,
            ComposeCommand::Config(command) => command.run(session, &project).await,
            ComposeCommand::Lint(command) => command.run(&project),
            ComposeCommand::Graph(command) => command.run(&project),
            ComposeCommand::Ls(command) => command.run(session, &project).await,
            ComposeCommand::Images(command) => command.run(session, &project).await,
            ComposeCommand::Volumes(command) => command.run(session, &project).await,
            ComposeCommand::Outdated(command) => command.run(session, &project).await,
            ComposeCommand::Data(command) => command.run(session, &project).await,
            ComposeCommand::Port(command) => command.run(session, &project).await,
            ComposeCommand::Forward(command) => command.run(session, &project).await,
            ComposeCommand::Top(command) => command.run(session, &project).await,
            ComposeCommand::Stats(command) => command.run(session, &project).await,
            ComposeCommand::Events(command) => command.run(session, &project).await,
            ComposeCommand::Wait(command) => command.run(session, &project).await,
            ComposeCommand::Watch(command) => command.run(session, project).await,
            ComposeCommand::Version(command) => command.run(session.endpoint.client.as_docker),
        }
    }
}

/// `orc up`: shorthand for `orc compose up`; accepts the flags of both `compose` and `up`.
#[derive(Debug, Args)]
pub(crate) struct ShortUp {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    up: up::Up,
}

impl ShortUp {
    pub(crate) async fn run(mut self, session: &Session) -> Outcome {
        self.project.prepare(session)?;
        self.up.run(session, self.project).await
    }
}

/// `orc down`: shorthand for `orc compose down`; accepts the flags of both `compose` and `down`.
#[derive(Debug, Args)]
pub(crate) struct ShortDown {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    down: down::Down,
}

impl ShortDown {
    pub(crate) async fn run(mut self, session: &Session) -> Outcome {
        self.project.prepare(session)?;
        or_interrupted(self.down.run(session, self.project)).await
    }
}

/// `orc plan`: shorthand for `orc compose plan`; accepts the flags of both `compose` and `plan`.
#[derive(Debug, Args)]
pub(crate) struct ShortPlan {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    plan: plan::Plan,
}

impl ShortPlan {
    pub(crate) async fn run(mut self, session: &Session) -> Outcome {
        self.project.prepare(session)?;
        self.plan.run(session, self.project).await
    }
}

/// `orc rollback`: shorthand for `orc compose rollback`; accepts the flags of both `compose` and `rollback`.
#[derive(Debug, Args)]
pub(crate) struct ShortRollback {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    rollback: rollback::Rollback,
}

impl ShortRollback {
    pub(crate) async fn run(mut self, session: &Session) -> Outcome {
        self.project.prepare(session)?;
        self.rollback.run(session, self.project).await
    }
}
