//! The verbs of `orc compose`.

use clap::{Args, Subcommand};
use orc_client::exit::{Outcome, or_interrupted};

use crate::compose::{
    alpha, bridge, build, config, copy, down, exec, forward, graph, history, lifecycle, lint, list,
    logs, pause, plan, publish, pull, push, rollback, run, status, up, watch,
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
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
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
    /// Print the host address of a service's published port
    Port(status::PortOf),
    /// Forward the project's published ports and routes to localhost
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

impl Verb {
    /// Whether it knows itself what to do when somebody interrupts it.
    fn handles_signals(&self) -> bool {
        matches!(
            self,
            Self::Up(_)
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
    /// Leads to the verb.
    pub(crate) async fn run(mut self, session: &Session) -> Outcome {
        self.project.prepare(session)?;
        match self.verb.handles_signals() {
            true => self.dispatch(session).await,
            false => or_interrupted(self.dispatch(session)).await,
        }
    }

    /// A dry run by `alpha dry-run` leads here again.
    async fn dispatch(self, session: &Session) -> Outcome {
        let project = self.project;
        match self.verb {
            Verb::Up(verb) => verb.run(session, project).await,
            Verb::Down(verb) => verb.run(session, project).await,
            Verb::Plan(verb) => verb.run(session, project).await,
            Verb::History(verb) => verb.run(session, &project).await,
            Verb::Rollback(verb) => verb.run(session, project).await,
            Verb::Build(verb) => verb.run(session, project).await,
            Verb::Ps(verb) => verb.run(session, &project).await,
            Verb::Logs(verb) => verb.run(session, &project).await,
            Verb::Exec(verb) => verb.run(session, &project).await,
            Verb::Run(verb) => verb.run(session, project).await,
            Verb::Attach(verb) => verb.run(session, &project).await,
            Verb::Create(verb) => verb.run(session, project).await,
            Verb::Start(verb) => verb.run(session, project).await,
            Verb::Stop(verb) => verb.run(session, project).await,
            Verb::Restart(verb) => verb.run(session, project).await,
            Verb::Kill(verb) => verb.run(session, project).await,
            Verb::Rm(verb) => verb.run(session, project).await,
            Verb::Scale(verb) => verb.run(session, project).await,
            Verb::Pause(verb) => verb.run(session, &project, true).await,
            Verb::Unpause(verb) => verb.run(session, &project, false).await,
            Verb::Cp(verb) => verb.run(session, &project).await,
            Verb::Commit(verb) => verb.run(session, &project).await,
            Verb::Export(verb) => verb.run(session, &project).await,
            Verb::Pull(verb) => verb.run(session, project).await,
            Verb::Push(verb) => verb.run(session, project).await,
            Verb::Publish(verb) => verb.run(session, project).await,
            Verb::Bridge(verb) => verb.run(session, &project).await,
            Verb::Alpha(alpha::Alpha::DryRun(words)) => {
                let verb = words.verb()?;
                let mut project = project;
                project.dry_run = true;
                Box::pin(Self { project, verb }.dispatch(session)).await
            }
            Verb::Alpha(verb) => verb.run(session, project).await,
            Verb::Config(verb) => verb.run(session, &project).await,
            Verb::Lint(verb) => verb.run(&project),
            Verb::Graph(verb) => verb.run(&project),
            Verb::Ls(verb) => verb.run(session, &project).await,
            Verb::Images(verb) => verb.run(session, &project).await,
            Verb::Volumes(verb) => verb.run(session, &project).await,
            Verb::Port(verb) => verb.run(session, &project).await,
            Verb::Forward(verb) => verb.run(session, &project).await,
            Verb::Top(verb) => verb.run(session, &project).await,
            Verb::Stats(verb) => verb.run(session, &project).await,
            Verb::Events(verb) => verb.run(session, &project).await,
            Verb::Wait(verb) => verb.run(session, &project).await,
            Verb::Watch(verb) => verb.run(session, project).await,
            Verb::Version(verb) => verb.run(),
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
    /// See `up.rs`.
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
    /// See `down.rs`.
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
    /// See `plan.rs`.
    pub(crate) async fn run(mut self, session: &Session) -> Outcome {
        self.project.prepare(session)?;
        self.plan.run(session, self.project).await
    }
}
