//! `orc stack deploy` and `orc stack config`.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use orc_base::Error;
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_compose::job::request::{self, Change, Prune, StackOptions};
use orc_compose::load::{LoadOptions, load};
use orc_compose::output::render::{Format, render};
use orc_compose::record::Location;
use orc_deploy::select;
use orc_host::swarm::LocalState;
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::image::registry_auth::RegistryAuth;
use crate::project::ProjectFlags;
use crate::session::Session;
use crate::stacks::empty_volumes::EmptyVolumes;

/// When to resolve image tags to digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Resolve {
    /// On every deploy
    Always,
    /// Only when the image in the Compose file has changed
    Changed,
    /// Never
    Never,
}

impl From<Resolve> for request::Resolve {
    fn from(resolve: Resolve) -> Self {
        match resolve {
            Resolve::Always => Self::Always,
            Resolve::Changed => Self::Changed,
            Resolve::Never => Self::Never,
        }
    }
}

/// Deploy or update a stack
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc stack deploy -c compose.yaml shop             initializes a swarm if this host is not in one\n  \
    orc stack deploy -c compose.yaml --prune shop     also remove what is no longer in the file")]
pub(crate) struct Deploy {
    /// Compose file, or - for standard input; may be repeated, later files override earlier ones
    #[arg(short = 'c', long = "compose-file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Return immediately; use --detach=false to wait until all services are running
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    detach: bool,
    /// Remove services, secrets and configs that are no longer in the Compose file
    #[arg(long)]
    prune: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// When to query the registry to resolve image tags to digests
    #[arg(long, value_name = "WHEN", value_enum, default_value = "always")]
    resolve_image: Resolve,
    #[command(flatten)]
    registry_auth: RegistryAuth,
    #[command(flatten)]
    volumes: EmptyVolumes,
    /// Stack name
    #[arg(value_name = "STACK")]
    name: String,
}

impl Deploy {
    /// Services with a `build` section are built first.
    pub(super) async fn run(self, session: &Session) -> Outcome {
        or_interrupted(self.deploy(session)).await
    }

    async fn deploy(self, session: &Session) -> Outcome {
        let as_docker = session.endpoint.client.as_docker;
        if as_docker {
            if self.files.is_empty() {
                return Err(Error::invalid("specify a Compose file with `--compose-file`").into());
            }
            if matches!(
                session.membership().await?.state().await?,
                LocalState::Inactive
            ) {
                return Err(Error::unavailable("this node is not a swarm manager: run `docker swarm init` or `docker swarm join`").into());
            }
        }
        let mut flags = ProjectFlags {
            file: self.files,
            stack_syntax: true,
            project_name: Some(self.name),
            ..ProjectFlags::default()
        };
        flags.prepare(session)?;
        if self.quiet {
            flags.progress = Mode::Quiet;
        }
        let mut project = flags.load_with_consent(session, &[], false).await?;
        match orc_deploy::protection::settings::refuse_in_stack(&project) {
            // Docker deploys a file whatever its extensions say.
            Err(error) if as_docker => out::warning(&error.to_string()),
            checked => checked?,
        }
        // Docker never builds for a stack, so stack files are often deployed without the sources.
        for service in project
            .services
            .values_mut()
            .filter(|service| service.image.is_some())
        {
            service.build.take_if(|build| {
                let context = Path::new(build.context.as_deref().unwrap_or_default());
                as_docker || context.is_absolute() && !context.exists()
            });
        }
        project.as_docker |= as_docker;
        let prune = match (self.prune, as_docker) {
            (false, _) => Prune::Nothing,
            (true, true) => Prune::Services,
            (true, false) => Prune::All,
        };
        let options = StackOptions {
            prune,
            wait: !self.detach,
            resolve: self.resolve_image.into(),
            registry_auth: self.registry_auth.with_registry_auth,
            allow_empty_volumes: self.volumes.allow_empty_volumes,
        };
        let cluster =
            &select::open_at(session, flags.run_options(), &project, Location::Cluster).await?;
        cluster.submit(Change::DeployStack(options)).await?;
        Ok(OK)
    }
}

/// Print the resolved configuration that `deploy` would use
#[derive(Debug, Args)]
pub(crate) struct Config {
    /// Compose file, or - for standard input; may be repeated, later files override earlier ones
    #[arg(short = 'c', long = "compose-file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Do not interpolate variables
    #[arg(long)]
    skip_interpolation: bool,
}

impl Config {
    /// Does not connect to the daemon.
    pub(super) fn run(self, session: &Session) -> Outcome {
        let mut flags = ProjectFlags {
            file: self.files,
            stack_syntax: true,
            ..ProjectFlags::default()
        };
        flags.prepare(session)?;
        let options = LoadOptions {
            no_interpolate: self.skip_interpolation,
            ..flags.load_options(&[])?
        };
        let loaded = flags.with_keys(options, load)?;
        out::warnings(&loaded.warnings);
        out::bytes(render(&loaded.project, Format::Yaml, &[], true)?.as_bytes());
        Ok(OK)
    }
}
