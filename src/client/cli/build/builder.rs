//! `orc builder`: buildx's commands, for the one built-in builder.

use clap::Subcommand;
use orc_base::{Error, Result};
use orc_commands::exit::{OK, Outcome};
use orc_docker_api::version::{BUILDX, equivalent};
use orc_registry::oci::platform::Platform;
use orc_terminal::out;
use serde_json::json;

use crate::build::options;
use crate::inspect;
use crate::session::Session;
use crate::system::{disk, prune};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, Subcommand)]
pub(crate) enum Builder {
    /// Build an image from a Dockerfile
    Build(Box<options::Build>),
    /// Remove build cache
    Prune(prune::BuilderPrune),
    /// Show disk usage of the build cache
    Du,
    /// Describe the builder
    Inspect {
        /// `default`, or the name of the current context
        name: Option<String>,
        /// Has no effect: the builder is always running
        #[arg(long)]
        bootstrap: bool,
    },
    /// List the builder
    Ls {
        /// Output format: json, or a Go template such as '{{.Name}}'
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
    },
    /// Check that a name is the builder's
    Use {
        /// `default`, or the name of the current context
        name: String,
    },
    /// Show the version of buildx that the builder corresponds to
    Version,
}

impl Builder {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let context = session.endpoint.context_name();
        match self {
            Self::Build(command) => return command.run(session).await,
            Self::Prune(command) => return command.run(session).await,
            Self::Du => disk::report(session).await?.print_build_cache()?,
            Self::Use { name }
            | Self::Inspect {
                name: Some(name), ..
            } if name != "default" && name != context => {
                return Err(Error::not_found(format!(
                    "no builder {name:?} found: orc has one built-in builder, `default`"
                ))
                .into());
            }
            Self::Use { .. } => {}
            Self::Inspect { .. } => out::line(&format!(
                "Name:   {context}\nDriver: docker\n\nNodes:\nName:      {context}\nEndpoint:  {context}\nStatus:    running\nPlatforms: {}",
                platform(session).await?
            )),
            Self::Ls { format } => {
                let platform = platform(session).await?;
                if let Some(template) =
                    inspect::template(format.as_deref().filter(|format| *format != "table"))?
                {
                    let node = json!({ "Name": context, "Endpoint": context, "Status": "running", "Platforms": [platform] });
                    let builder = json!({ "Name": context, "Current": true, "Driver": "docker", "DriverEndpoint": "docker", "Nodes": [node] });
                    inspect::show(&template.render_object("", &builder)?);
                } else {
                    let (builder, node) = (format!("{context}*"), format!(" \\_ {context}"));
                    out::line(&format!(
                        "NAME/NODE       DRIVER/ENDPOINT STATUS  BUILDKIT PLATFORMS\n{builder:15} docker\n{node:15} {node:15} running orc      {platform}"
                    ));
                }
            }
            Self::Version => out::line(&format!(
                "github.com/docker/buildx v{} {}",
                equivalent(BUILDX, VERSION),
                orc_base::commit::get()
            )),
        }
        Ok(OK)
    }
}

async fn platform(session: &Session) -> Result<String> {
    Ok(Platform::new(
        "linux",
        &session.host().await?.info().await?.architecture,
        "",
    )
    .to_string())
}
