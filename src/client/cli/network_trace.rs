//! `orc network trace`: shows which check blocks a connection from a container.

use std::net::Ipv6Addr;

use clap::Args;
use orc_base::{Error, Result};
use orc_commands::exit::{Failure, OK, Outcome};
use orc_host::container::origin::Selector;
use orc_host::network::Protocol;
use orc_host::network::trace::TraceRequest;
use orc_host::telemetry::Telemetry as _;
use orc_terminal::{escape, out};

use crate::container::targets;
use crate::session::Session;

/// Find out what stops a connection from a container
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc network trace web db:5432\n  \
    orc network trace -n shop web 10.244.1.7:53/udp\n\n\
    Checks DNS, the shared network, network policies, the host firewall and the listener. For TCP\n\
    it opens one real connection. Exits with 1 if something stops it.")]
pub(crate) struct Trace {
    /// Compose project or stack of the source
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Kubernetes namespace of the source
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Container, service, workload or pod that connects
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    from: String,
    /// Name or IPv4 address as the source would use it, and the port
    #[arg(value_name = "TO:PORT[/udp]")]
    to: String,
}

impl Trace {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let (host, port, protocol) = parse_destination(&self.to)?;
        let mut from = Selector {
            name: self.from,
            project: self
                .project_name
                .or(session.endpoint.client.environment_project.clone())
                .unwrap_or_default(),
            namespace: self.namespace.unwrap_or_default(),
        };
        if from.project.is_empty()
            && from.namespace.is_empty()
            && let Some((project, _)) = targets::find_if_service(session, &from.name).await
        {
            from.project = project;
        }
        let request = TraceRequest {
            from,
            host,
            port,
            protocol,
        };
        let trace = session.client().await?.trace(&request).await?;
        if self.json {
            out::line(&serde_json::to_string(&trace).map_err(Error::from)?);
        } else {
            for step in &trace.steps {
                let mark = step
                    .passed
                    .map_or("-", |passed| if passed { "ok" } else { "FAIL" });
                out::finding(&format!("{mark:6}{:10}{}", step.check, step.detail));
            }
            out::line(&escape::line(&match &trace.stopped_by {
                Some(check) => format!(
                    "{} cannot reach {}: stopped by {check}",
                    trace.from, self.to
                ),
                None if protocol == Protocol::Udp => {
                    format!("No check stops {} from reaching {}", trace.from, self.to)
                }
                None => format!("{} can reach {}", trace.from, self.to),
            }));
        }
        trace.stopped_by.map_or(Ok(OK), |_| Err(Failure::silent(1)))
    }
}

fn parse_destination(text: &str) -> Result<(String, u16, Protocol)> {
    let invalid = |reason| Error::invalid(format!("invalid destination `{text}`: {reason}"));
    let (address, protocol) = match text.strip_suffix("/udp") {
        Some(address) => (address, Protocol::Udp),
        None => (text.strip_suffix("/tcp").unwrap_or(text), Protocol::Tcp),
    };
    let parts = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)));
    match parts {
        Some((host, _)) if host.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok() => {
            Err(invalid("IPv6 is not supported"))
        }
        Some((host, port)) if !host.is_empty() && port != 0 => {
            Ok((host.to_owned(), port, protocol))
        }
        _ => Err(invalid("expected a name and a port, such as db:5432")),
    }
}
