//! `inspect`: all that is known of things, as Docker's JSON or through a template.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use orc_base::{Error, Result};
use orc_client::container;
use orc_client::exit::{Failure, OK, Outcome};
use orc_host::network::Network;
use orc_host::{Host, swarm};
use orc_ui::template::{self, Node};
use orc_ui::{error, escape, out, render, terminal};
use serde::Serialize;
use serde_json::Value;

use crate::cli::image::platform::PlatformFlag;
use crate::cli::networks;
use crate::cli::session::Session;

/// What kind of thing a name is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// A container.
    Container,
    /// An image.
    Image,
    /// A network.
    Network,
    /// A volume.
    Volume,
}

/// Names, and how they are shown.
#[derive(Debug, Args)]
pub(crate) struct Of {
    /// Output format: json, or a Go template such as '{{.Id}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
    /// Show the writable layer size and total size of containers
    #[arg(short, long)]
    size: bool,
    /// Names or IDs
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

/// Show details of images
#[derive(Debug, Args)]
pub(crate) struct OfImages {
    #[command(flatten)]
    platform: PlatformFlag,
    #[command(flatten)]
    of: Of,
}

impl OfImages {
    /// Names of images.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        self.platform.check(&*host, &self.of.names).await?;
        self.of.run(session, Kind::Image).await
    }
}

/// Show details of networks
#[derive(Debug, Args)]
pub(crate) struct OfNetworks {
    // Docker tells more of networks of a cluster with it.
    #[arg(short, long, hide = true)]
    verbose: bool,
    #[command(flatten)]
    of: Of,
}

impl OfNetworks {
    /// Names of networks.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        self.of.run(session, Kind::Network).await
    }
}

/// Show details of containers, images, networks or volumes
#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// Inspect only objects of this type
    #[arg(long = "type", value_name = "KIND")]
    kind: Option<Kind>,
    #[command(flatten)]
    of: Of,
}

impl Inspect {
    /// A name may be that of any kind of thing.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self.kind {
            Some(kind) => self.of.run(session, kind).await,
            None => {
                let order = [Kind::Container, Kind::Image, Kind::Network, Kind::Volume];
                self.of.show(session, &order).await
            }
        }
    }
}

impl Of {
    /// Names of one kind of thing.
    pub(crate) async fn run(self, session: &Session, kind: Kind) -> Outcome {
        self.show(session, &[kind]).await
    }

    async fn show(&self, session: &Session, kinds: &[Kind]) -> Outcome {
        let nodes = nodes(self.format.as_deref())?;
        let host = session.host().await?;
        let (mut found, mut errors) = (Vec::new(), Vec::new());
        for name in &self.names {
            match look_up(session, &*host, name, kinds).await {
                Ok(mut value) => {
                    if self.size && value.get("HostConfig").is_some() {
                        let found = [host.inspect_container(name).await?];
                        let (own, all) = container::sizes(&*host, &found).await?[0];
                        value["SizeRw"] = own.into();
                        value["SizeRootFs"] = all.into();
                    }
                    found.push(value);
                }
                Err(error) => errors.push(error),
            }
        }
        tell(nodes.as_deref(), found, &errors)
    }
}

/// What `--format` means; nothing means all, as JSON.
fn nodes(format: Option<&str>) -> Result<Option<Vec<Node>>> {
    match format {
        None => Ok(None),
        Some("json") => template::parse("{{json .}}").map(Some),
        Some(format) => template::parse(format).map(Some),
    }
}

/// Prints what was found, and then what was not.
fn tell(nodes: Option<&[Node]>, found: Vec<Value>, errors: &[Error]) -> Outcome {
    match nodes {
        None => show(&pretty(&Value::Array(found))?),
        Some(nodes) => {
            for value in &found {
                show(&render::render(nodes, value, &BTreeMap::new())?);
            }
        }
    }
    errors.iter().for_each(error::print);
    match errors.is_empty() {
        true => Ok(OK),
        false => Err(Failure::silent(1)),
    }
}

/// How things of a cluster are shown, which people can read, too.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct InspectFlags {
    /// Output format: json, or a Go template such as '{{.ID}}'
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "pretty")]
    format: Option<String>,
    /// Print in a human-readable format
    #[arg(long)]
    pretty: bool,
}

/// One thing, for programs and for people.
pub(crate) struct One {
    /// Docker's JSON of it.
    pub(crate) json: Value,
    /// A page about it.
    pub(crate) pretty: String,
}

impl InspectFlags {
    /// Prints things of which some may not have been found.
    pub(crate) fn show(&self, found: Vec<Result<One>>) -> Outcome {
        let nodes = nodes(self.format.as_deref())?;
        let (mut ones, mut errors) = (Vec::new(), Vec::new());
        for one in found {
            match one {
                Ok(one) => ones.push(one),
                Err(error) => errors.push(error),
            }
        }
        if !self.pretty {
            let found = ones.into_iter().map(|one| one.json).collect();
            return tell(nodes.as_deref(), found, &errors);
        }
        for one in &ones {
            show(&format!("{}\n", one.pretty));
        }
        tell(Some(&[]), Vec::new(), &errors)
    }
}

fn show(text: &str) {
    match terminal::stdout_is_terminal() {
        true => out::line(&escape::text(text)),
        false => out::line(text),
    }
}

/// The first kind of thing that has the name.
async fn look_up(session: &Session, host: &dyn Host, name: &str, kinds: &[Kind]) -> Result<Value> {
    let mut missing = None;
    for kind in kinds {
        let found = match kind {
            Kind::Container => host
                .inspect_container(name)
                .await
                .and_then(|found| orc_docker::inspect::container(&found)),
            Kind::Image => host
                .inspect_image(name)
                .await
                .and_then(|found| orc_docker::inspect::image(&found)),
            Kind::Network => network(session, host, name)
                .await
                .and_then(|found| orc_docker::inspect::network(&found)),
            Kind::Volume => host
                .inspect_volume(name)
                .await
                .and_then(|found| orc_docker::inspect::volume(&found)),
        };
        match found {
            Err(error) if error.kind() == orc_base::Kind::NotFound => missing = Some(error),
            other => return other,
        }
    }
    Err(match missing {
        Some(error) if kinds.len() == 1 => error,
        _ => Error::not_found(format!(
            "no container, image, network or volume named `{name}`"
        )),
    })
}

/// A network of this machine or of its cluster.
async fn network(session: &Session, host: &dyn Host, name: &str) -> Result<Network> {
    let missing = match host.inspect_network(name).await {
        Err(error) if error.kind() == orc_base::Kind::NotFound => error,
        found => return found,
    };
    let all = networks::of_cluster(session).await?;
    let found = swarm::find(&all, name, |one| (&one.id, &one.spec.name));
    found.cloned().ok_or(missing)
}

/// JSON with four spaces, as Docker's.
fn pretty(value: &Value) -> Result<String> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    value.serialize(&mut serde_json::Serializer::with_formatter(
        &mut bytes, formatter,
    ))?;
    String::from_utf8(bytes).map_err(|_| Error::internal("JSON output is not valid UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_spaces() {
        assert_eq!(
            pretty(&serde_json::json!([{"A": 1}])).unwrap(),
            "[\n    {\n        \"A\": 1\n    }\n]"
        );
        assert_eq!(pretty(&Value::Array(Vec::new())).unwrap(), "[]");
    }
}
