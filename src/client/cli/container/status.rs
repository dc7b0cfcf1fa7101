//! `top`, `port` and `events`.

use clap::Args;
use futures_util::StreamExt;
use orc_base::Error;
use orc_commands::exit::{OK, OrExit, Outcome};
use orc_docker_api::Filters;
use orc_docker_api::client::inspect::EventQuery;
use orc_host::network::Port;
use orc_notation::flags::{filter, time};
use orc_terminal::views::{self, describe};
use orc_terminal::{escape, out};
use serde_json::json;

use crate::container::targets;
use crate::inspect;
use crate::session::Session;

/// The Go type of an event in a template.
const EVENT_GO_TYPE: &str = "events.Message";

/// List the processes running in a container
#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Container, or service of the current Compose project
    #[arg(value_name = "CONTAINER")]
    name: String,
    /// Options for the host's ps; the default is `-ef`
    #[arg(
        value_name = "PS_OPTIONS",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    options: Vec<String>,
}

impl Top {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let options = self.options.join(" ");
        let host = session.host().await?;
        let name = targets::find_one(session, &*host, &self.name).await?;
        let top = if options.is_empty() {
            host.top(&name).await?
        } else {
            host.top_with_ps_args(&name, &options).await?
        };
        out::bytes(describe::top(&top).as_bytes());
        Ok(OK)
    }
}

/// List the port mappings of a container
#[derive(Debug, Args)]
pub(crate) struct PortCommand {
    /// Container, or service of the current Compose project
    #[arg(value_name = "CONTAINER")]
    name: String,
    /// Container port, such as 80/tcp
    port: Option<String>,
}

impl PortCommand {
    /// Fails if the requested port is not published.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let requested: Option<Port> = self.port.as_deref().map(str::parse).transpose()?;
        let host = session.host().await?;
        let container = targets::find_first(session, &*host, &self.name)
            .await?
            .container;
        let mut published = container.published.clone();
        published.sort();
        let mut shown = false;
        for port in published
            .iter()
            .filter(|port| requested.is_none_or(|requested| requested == port.port))
        {
            shown = true;
            let address = std::net::SocketAddr::new(port.host_ip, port.host_port);
            match requested {
                Some(_) => out::line(&address.to_string()),
                None => out::line(&format!("{} -> {address}", port.port)),
            }
        }
        match requested {
            Some(port) if !shown => Err(Error::not_found(format!(
                "port {port} of container {} is not published",
                container.name
            ))
            .into()),
            _ => Ok(OK),
        }
    }
}

/// Stream events from the daemon
#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Filter by type=…, event=…, container=… or label=…
    #[arg(short, long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
    filter: Vec<String>,
    /// Output format: json, or a Go template such as '{{.Action}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Shorthand for --format json
    #[arg(long)]
    json: bool,
    /// Show events since a timestamp or a relative time, such as 10m
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stream events until this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

impl Events {
    /// Runs until interrupted or until `--until` is reached.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let now = session.now();

        let query = EventQuery {
            filters: Filters::from_flags(&self.filter),
            since: time::parse_optional(self.since.as_deref(), now)?,
            until: time::parse_optional(self.until.as_deref(), now)?,
        };
        if !session.endpoint.client.as_docker {
            // The daemon ignores a misspelled key, as Docker does.
            filter::events(&self.filter, None, None)?;
        }
        let format = self.format.as_deref().or(self.json.then_some("json"));
        if let Some(template) = inspect::template(format)? {
            // Report an unknown template field now, not at the first event.
            let empty = json!({
                "Type": "", "Action": "", "Actor": {"ID": "", "Attributes": {}},
                "scope": "", "time": 0, "timeNano": 0,
            });
            template
                .render_object(EVENT_GO_TYPE, &empty)
                .or_exit(inspect::EXIT_BAD_TEMPLATE)?;
            let mut events = session.client().await?.events_json(query).await?;
            while let Some(event) = events.next().await {
                inspect::show(&template.render_object(EVENT_GO_TYPE, &event?)?);
            }
            return Ok(OK);
        }
        let mut events = session.client().await?.find_events(query).await?;
        while let Some(event) = events.next().await {
            out::line(&escape::line(&views::event::line(&event?)));
        }
        Ok(OK)
    }
}
