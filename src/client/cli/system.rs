//! The `orc system` subcommands, `version` and `info`.

mod dial_stdio;
pub(crate) mod disk;
pub(crate) mod doctor;
pub(crate) mod metering;
pub(crate) mod prune;
pub(crate) mod ui;

use clap::{Args, Subcommand};
use orc_commands::exit::{OK, Outcome};
use orc_docker_api::Client;
use orc_docker_api::version;
use orc_registry::oci::platform::Platform;
use orc_terminal::{out, views};
use serde_json::{Value, json};

use crate::session::Session;
use crate::{connect, inspect};

/// Manage disk usage, storage checks and the systemd service
#[derive(Debug, Subcommand)]
pub(crate) enum System {
    /// Verify the integrity of the data on disk
    Check(disk::Check),
    /// Show disk usage of images, containers, volumes and the build cache
    Df(disk::Df),
    /// Connect the standard streams to the daemon; used by ssh:// addresses
    #[command(hide = true)]
    DialStdio(dial_stdio::DialStdio),
    /// Show system-wide information
    Info(Info),
    /// Remove unused data
    Prune(prune::SystemPrune),
    /// Stream events from the daemon
    Events(crate::container::status::Events),
}

impl System {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Check(command) => command.run(session).await,
            Self::Df(command) => command.run(session).await,
            Self::DialStdio(command) => command.run(session).await,
            Self::Info(command) => command.run(session).await,
            Self::Prune(command) => command.run(session).await,
            Self::Events(command) => command.run(session).await,
        }
    }
}

/// Show the client and daemon versions
#[derive(Debug, Args)]
pub(crate) struct Version {
    /// Output format: json, or a Go template such as '{{.Server.Version}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
}

impl Version {
    /// Starts the daemon only when called as `docker`, because scripts test with `docker version` whether it works.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        use orc_host::System as _;
        let version = reported_version(session, env!("CARGO_PKG_VERSION"));
        let template = inspect::template(self.format.as_deref())?;
        let (client, outcome) = if session.endpoint.client.as_docker {
            match connect::connect(&session.endpoint).await {
                Ok(client) => (Some(client), Ok(OK)),
                Err(error) => (None, Err(error.into())),
            }
        } else {
            (
                connect::connect_if_running(&session.endpoint).await?,
                Ok(OK),
            )
        };
        if let Some(template) = template {
            let server = match client {
                Some(client) => with_reported_versions(session, client.version_json().await?),
                None => Value::Null,
            };
            let json = json!({"Client": client_version(session), "Server": server});
            inspect::show(&template.render_object("cli.Version", &json)?);
            return outcome;
        }
        let server = match client {
            Some(client) => Some((client.info().await?, client.version_json().await?)),
            None => None,
        };
        let commit = |hash: &str| if hash.is_empty() { "unknown" } else { hash }.to_owned();
        out::line(&format!(
            "Client:\n Version:    {version}\n Git commit: {}\n OS/Arch:    {}/{}",
            commit(orc_base::commit::get()),
            orc_base::os::NAME,
            Platform::host().architecture
        ));
        match server {
            Some((info, json)) => out::line(&format!(
                "\nServer:\n Version:    {}\n Git commit: {}\n OS/Arch:    linux/{}\n Kernel:     {}",
                reported_version(session, &info.version),
                commit(json["GitCommit"].as_str().unwrap_or_default()),
                Platform::new("linux", &info.architecture, "").architecture,
                info.kernel
            )),
            None => out::line("\nServer: not running"),
        }
        outcome
    }
}

fn reported_version(session: &Session, number: &str) -> String {
    if session.endpoint.client.as_docker {
        version::equivalent(version::ENGINE, number)
    } else {
        version::own(number).to_owned()
    }
}

fn with_reported_versions(session: &Session, mut response: Value) -> Value {
    for pointer in ["/Version", "/ServerVersion", "/Components/0/Version"] {
        if let Some(Value::String(number)) = response.pointer_mut(pointer) {
            *number = reported_version(session, number);
        }
    }
    response
}

/// The client section of `version` and `info`.
fn client_version(session: &Session) -> Value {
    json!({
        "Version": reported_version(session, env!("CARGO_PKG_VERSION")),
        "GitCommit": orc_base::commit::get(),
        "ApiVersion": Client::api_version(),
        "DefaultAPIVersion": Client::api_version(),
        "Os": orc_base::os::NAME,
        "Arch": Platform::host().architecture,
        "Context": session.endpoint.context_name(),
    })
}

/// Show system-wide information
#[derive(Debug, Args)]
pub(crate) struct Info {
    /// Output format: json, or a Go template such as '{{.OperatingSystem}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
}

impl Info {
    /// Prints warnings to stderr.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        if let Some(template) = inspect::template(self.format.as_deref())? {
            let mut json =
                with_reported_versions(session, session.client().await?.info_json().await?);
            if let Some(members) = json.as_object_mut() {
                let mut client = client_version(session);
                client["Plugins"] = if session.endpoint.client.as_docker {
                    crate::plugins::list(&session.endpoint).await
                } else {
                    json!([])
                };
                members.insert("ClientInfo".into(), client);
            }
            inspect::show(&template.render_object("cli.Info", &json)?);
            return Ok(OK);
        }
        let info = session.host().await?.info().await?;
        let cluster_state = session.membership().await?.state().await?;
        views::info::print(info, &cluster_state, &session.address()?);
        Ok(OK)
    }
}
