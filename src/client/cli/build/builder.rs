//! `orc builder`: buildx's commands, for the one built-in builder under any number of names.

use clap::{Args, Subcommand};
use orc_base::{Error, Id, Name, Result};
use orc_commands::exit::{OK, Outcome};
use orc_docker_api::version::{BUILDX, equivalent};
use orc_registry::oci::platform::Platform;
use orc_terminal::out;
use serde_json::json;

use crate::build::builder_names::BuilderNames;
use crate::build::options;
use crate::endpoint::DaemonEndpoint;
use crate::inspect;
use crate::session::Session;
use crate::system::{disk, prune};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, Args)]
pub(crate) struct Builder {
    #[arg(long, global = true, hide = true)]
    builder: Option<String>,
    #[command(subcommand)]
    command: BuilderCommand,
}

#[derive(Debug, Subcommand)]
enum BuilderCommand {
    /// Build an image from a Dockerfile
    Build(Box<options::Build>),
    /// Remove build cache
    Prune(prune::BuilderPrune),
    /// Show disk usage of the build cache
    Du,
    /// Give the built-in builder another name, for scripts that create a builder
    Create(Box<Create>),
    /// Describe the builder
    Inspect {
        /// Builder name [default: the one in use]
        name: Option<String>,
        /// Has no effect: the builder is always running
        #[arg(long)]
        bootstrap: bool,
    },
    /// List the builder's names
    Ls {
        /// Output format: json, or a Go template such as '{{.Name}}'
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        #[arg(long, hide = true)]
        no_trunc: bool,
    },
    /// Select one of the builder's names
    Use {
        /// A created name, `default`, or the name of the current context
        name: String,
        #[arg(long, hide = true)]
        default: bool,
        #[arg(long, hide = true)]
        global: bool,
    },
    /// Remove names that `create` added; the build cache is kept
    Rm {
        /// Builder names [default: the one in use]
        names: Vec<String>,
        // The builder is never inactive, and has no container or volume to keep.
        #[arg(long, hide = true, conflicts_with = "names")]
        all_inactive: bool,
        #[arg(short, long, hide = true)]
        force: bool,
        #[arg(long, hide = true)]
        keep_daemon: bool,
        #[arg(long, hide = true)]
        keep_state: bool,
    },
    /// Has no effect: the builder is always running
    #[command(hide = true)]
    Stop {
        /// Builder name [default: the one in use]
        name: Option<String>,
    },
    /// Has no effect: `build` is always `builder build`
    #[command(hide = true, alias = "uninstall")]
    Install,
    /// Show the version of buildx that the builder corresponds to
    Version,
}

#[derive(Debug, Args)]
struct Create {
    /// Context or address of the daemon that builds; it must be the selected one
    #[arg(value_name = "CONTEXT")]
    daemon: Option<String>,
    /// Builder name [default: a random one]
    #[arg(long)]
    name: Option<String>,
    /// Select the new name
    #[arg(long = "use")]
    select: bool,
    /// docker-container or docker; the daemon builds in either case
    #[arg(long)]
    driver: Option<String>,
    /// Has no effect: the builder is always running
    #[arg(long)]
    bootstrap: bool,
    // Settings of BuildKit's container.
    #[arg(long, hide = true)]
    append: bool,
    #[arg(long, hide = true, alias = "config")]
    buildkitd_config: Option<String>,
    #[arg(long, hide = true, allow_hyphen_values = true)]
    buildkitd_flags: Option<String>,
    #[arg(long, hide = true)]
    driver_opt: Vec<String>,
    #[arg(long, hide = true)]
    node: Option<String>,
    #[arg(long, hide = true)]
    platform: Vec<String>,
}

impl Builder {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        // A script may name the builder that it is about to create.
        if !matches!(
            self.command,
            BuilderCommand::Create(_) | BuilderCommand::Version
        ) {
            BuilderNames::check_flag(&session.endpoint, self.builder.as_deref())?;
        }
        let builders = BuilderNames::new(&session.endpoint);
        let select = |name: Option<String>| builders.select(name.or(self.builder.clone()));
        let context = &builders.context;
        match self.command {
            BuilderCommand::Build(command) => return command.run(session).await,
            BuilderCommand::Prune(command) => return command.run(session).await,
            BuilderCommand::Du => disk::report(session).await?.print_build_cache()?,
            BuilderCommand::Create(command) => command.run(&session.endpoint, &builders)?,
            BuilderCommand::Use { name, .. } => builders.set_current(&select(Some(name))?)?,
            BuilderCommand::Stop { name } => drop(select(name)?),
            BuilderCommand::Install
            | BuilderCommand::Rm {
                all_inactive: true, ..
            } => {}
            BuilderCommand::Rm { names, .. } => {
                let current = names.is_empty().then_some(None);
                let names = names.into_iter().map(Some).chain(current);
                Error::all(names.filter_map(|name| {
                    let name = select(name).and_then(|name| builders.remove(&name).map(|()| name));
                    name.map(|name| out::note(&format!("{name} removed"))).err()
                }))?;
            }
            BuilderCommand::Inspect { name, .. } => {
                let name = select(name)?;
                out::line(&format!(
                    "Name:   {name}\nDriver: docker\n\nNodes:\nName:      {context}\nEndpoint:  {context}\nStatus:    running\nPlatforms: {}",
                    platform(session).await?
                ));
            }
            BuilderCommand::Ls { format, .. } => {
                return list(session, &builders, &select(None)?, format.as_deref()).await;
            }
            BuilderCommand::Version => out::line(&format!(
                "github.com/docker/buildx v{} {}",
                equivalent(BUILDX, VERSION),
                orc_base::commit::get()
            )),
        }
        Ok(OK)
    }
}

impl Create {
    /// Succeeds if the name exists: scripts that look for the driver `docker-container` create it on every run.
    fn run(self, endpoint: &DaemonEndpoint, builders: &BuilderNames) -> Result<()> {
        let is_local = |driver: &&str| matches!(*driver, "docker-container" | "docker");
        if let Some(driver) = self.driver.as_deref().filter(|driver| !is_local(driver)) {
            return Err(Error::unsupported(format!(
                "the driver {driver:?} is not supported, because the daemon is the only builder: use docker-container, or omit `--driver`"
            )));
        }
        if let Some(daemon) = &self.daemon {
            let address =
                |context: &str| endpoint.context_endpoint(context).map(|found| found.host);
            let requested = address(daemon).unwrap_or_else(|_| daemon.clone());
            if requested != address(&builders.context)? {
                return Err(Error::unsupported(format!(
                    "cannot create a builder on {daemon:?}, because the selected daemon builds: select another with `--context` or `--host`"
                )));
            }
        }
        let random = || format!("builder-{}", Id::random().short());
        let name: Name = self.name.unwrap_or_else(random).parse()?;
        builders.create(&name)?;
        if self.buildkitd_config.is_some() {
            out::warning(
                "BuildKit's configuration file is ignored: the daemon builds with its own registry settings",
            );
        }
        if self.select {
            builders.set_current(name.as_str())?;
        }
        out::line(name.as_str());
        Ok(())
    }
}

async fn list(
    session: &Session,
    builders: &BuilderNames,
    current: &str,
    format: Option<&str>,
) -> Outcome {
    let template = inspect::template(format.filter(|format| *format != "table"))?;
    let (context, names) = (&builders.context, builders.list()?);
    let platform = platform(session).await?;
    let width = names.iter().map(|name| name.len() + 4).fold(15, usize::max);
    if template.is_none() {
        out::line(&format!(
            "{:width$} DRIVER/ENDPOINT STATUS  BUILDKIT PLATFORMS",
            "NAME/NODE"
        ));
    }
    for name in names {
        let is_current = name == current;
        if let Some(template) = &template {
            let node = json!({ "Name": context, "Endpoint": context, "Status": "running", "Platforms": [platform] });
            let builder = json!({ "Name": name, "Current": is_current, "Driver": "docker", "DriverEndpoint": "docker", "Nodes": [node] });
            inspect::show(&template.render_object("", &builder)?);
        } else {
            let builder = format!("{name}{}", if is_current { "*" } else { "" });
            let node = format!(" \\_ {context}");
            out::line(&format!(
                "{builder:width$} docker\n{node:width$} {node:15} running orc      {platform}"
            ));
        }
    }
    Ok(OK)
}

async fn platform(session: &Session) -> Result<String> {
    Ok(Platform::new(
        "linux",
        &session.host().await?.info().await?.architecture,
        "",
    )
    .to_string())
}
