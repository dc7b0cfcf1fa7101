//! `compose top`, `stats`, `port`, `events`, `wait` and `version`.

use clap::Args;
use futures_util::StreamExt;
use orc_base::Error;
use orc_commands::exit::{OK, Outcome, exit_code};
use orc_compose::job::request::Change;
use orc_compose::plan::Down;
use orc_compose::state::labels;
use orc_deploy::containers;
use orc_deploy::containers::wait;
use orc_host::container::ContainerFilter;
use orc_host::event::{EventFilter, Origin, Subject};
use orc_host::network::Port;
use orc_notation::flags::time;
use orc_terminal::{escape, out, prefix, views};
use serde_json::json;

use crate::container::stats::{self, StatsFlags};
use crate::project::ProjectFlags;
use crate::session::Session;

/// Show the processes running in the project's containers
#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Top {
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_for_name()).await?;
        let context = flags.open_target(session, &project).await?;
        let running = ContainerFilter::default();
        let mut tops = Vec::new();
        for container in containers::list(&context, &self.services, running).await? {
            let top = context.host.top(&container.id).await?;
            tops.push((container, top));
        }
        out::bytes(views::project::top(&tops).as_bytes());
        Ok(OK)
    }
}

/// Show CPU, memory and other resource usage of the project's containers
#[derive(Debug, Args)]
pub(crate) struct Stats {
    #[command(flatten)]
    flags: StatsFlags,
    /// Limit to this service
    #[arg(value_name = "SERVICE")]
    service: Option<String>,
}

impl Stats {
    /// Runs until interrupted.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_existing(&[])).await?;
        if let Some(service) = &self.service
            && !project.files.is_empty()
        {
            project.select(std::slice::from_ref(service))?;
        }
        let context = flags.open_target(session, &project).await?;
        let services = self.service.as_slice();
        let filter = ContainerFilter {
            all: self.flags.all,
            ..ContainerFilter::default()
        };
        stats::show(&*context.host, &self.flags, &[], async || {
            containers::list(&context, services, filter.clone()).await
        })
        .await
    }
}

/// Print the host address of a service's published port
#[derive(Debug, Args)]
pub(crate) struct PortCommand {
    /// Index of the container, if the service has several replicas
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    index: u64,
    /// Protocol: tcp or udp
    #[arg(long, default_value = "tcp")]
    protocol: String,
    /// Service name
    service: String,
    /// Container port
    port: String,
}

impl PortCommand {
    /// Fails if the port is not published.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let requested: Port = match self.port.contains('/') {
            true => self.port.parse()?,
            false => format!("{}/{}", self.port, self.protocol.to_lowercase()).parse()?,
        };
        let project = flags.or_running(session, flags.load_for_name()).await?;
        let context = flags.open_target(session, &project).await?;
        let container = containers::replica(&context, &self.service, self.index).await?;
        let binding = container
            .published
            .iter()
            .find(|port| port.port == requested);
        let binding = binding.ok_or_else(|| {
            Error::not_found(format!(
                "port {requested} of container {} is not published",
                container.name
            ))
        })?;
        out::line(&std::net::SocketAddr::new(binding.host_ip, binding.host_port).to_string());
        Ok(OK)
    }
}

/// The length of a timestamp up to its microseconds.
const TIMESTAMP_LEN: usize = "2006-01-02 15:04:05.000000".len();

/// Stream events from the project's containers
#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Show events since a timestamp or relative time
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stream events until this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Events {
    /// Runs until interrupted or until `--until` is reached.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_existing(&[])).await?;
        for service in self.services.iter().filter(|_| flags.as_docker()) {
            containers::check_service(&project, service)?;
        }
        let now = session.now();
        let filter = EventFilter {
            since: time::parse_optional(self.since.as_deref(), now)?,
            until: time::parse_optional(self.until.as_deref(), now)?,
            subjects: vec![Subject::Container],
            origins: vec![Origin::Host, Origin::Probe],
            labels: vec![
                (labels::PROJECT.into(), Some(project.name.clone())),
                (labels::ONE_OFF.into(), Some("False".into())),
            ],
            ..EventFilter::default()
        };
        let context = flags.open_target(session, &project).await?;
        let mut events = context.events(filter).await?;
        while let Some(event) = events.next().await {
            let event = event?;
            let service = event
                .attributes
                .get(labels::SERVICE)
                .cloned()
                .unwrap_or_default();
            if !self.services.is_empty() && !self.services.contains(&service) {
                continue;
            }
            let attributes: std::collections::BTreeMap<_, _> = event
                .attributes
                .iter()
                .filter(|(key, _)| !key.starts_with("com.docker.compose."))
                .collect();
            let time = prefix::timestamp(event.time);
            match self.json {
                true => out::line(
                    &json!({
                        "time": time, "type": "container", "action": event.action, "id": event.id,
                        "service": service, "attributes": attributes,
                    })
                    .to_string(),
                ),
                false => {
                    let attributes: Vec<String> = attributes
                        .iter()
                        .map(|(key, value)| format!("{key}={value}"))
                        .collect();
                    let time: String = time.replace('T', " ").chars().take(TIMESTAMP_LEN).collect();
                    let line = format!(
                        "{time} container {} {} ({})",
                        event.action,
                        event.id,
                        attributes.join(", ")
                    );
                    out::line(&escape::line(&line));
                    if flags.as_docker() {
                        out::line("");
                    }
                }
            }
        }
        Ok(OK)
    }
}

/// Wait until the containers of the given services exit
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Remove the project afterwards
    #[arg(long)]
    down_project: bool,
    /// Service names
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
}

impl Wait {
    /// Exits with the code of the last container.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_existing(&[])).await?;
        let context = flags.open_target(session, &project).await?;
        let code = wait::until_exited(&context, &self.services).await?;
        if self.down_project {
            // Remove the project by name, so that services of inactive profiles are included.
            let mut project = project.clone();
            project.files.clear();
            let context = context.with_project(&project);
            let change = Change::Discard(Down {
                remove_orphans: true,
                ..Down::default()
            });
            context.submit(change).await?;
        }
        Ok(exit_code(code))
    }
}

/// Show the orc version
#[derive(Debug, Args)]
pub(crate) struct Version {
    /// Output format: pretty or json
    #[arg(short, long, value_name = "FORMAT", default_value = "pretty")]
    format: String,
    /// Only show the version number
    #[arg(long)]
    short: bool,
}

impl Version {
    pub(crate) fn run(&self, as_docker: bool) -> Outcome {
        let mut version = env!("CARGO_PKG_VERSION").to_owned();
        // Tools compare the short form with the versions of Docker Compose.
        if as_docker || self.short {
            version =
                orc_docker_api::version::equivalent(orc_docker_api::version::COMPOSE, &version);
        }
        out::line(&match (self.short, self.format.as_str()) {
            (true, _) => version,
            (false, "json") => json!({"version": version}).to_string(),
            (false, _) if as_docker => format!("Docker Compose version v{version}"),
            (false, _) => format!("orc compose version {version}"),
        });
        Ok(OK)
    }
}
