//! The daemon's JSON as Docker's clients get it, for `inspect` and `--format`.

use orc_base::{Error, Result};
use orc_host::event::EventFilter;
use orc_host::stream::Stream;
use serde_json::Value;

use crate::client::address::Address;
use crate::client::request::Ask;
use crate::client::{Client, events_address, until_error};
use crate::convert::info::{API_VERSION, version_text};

/// The kinds of objects that can be inspected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    /// A container.
    Container,
    /// An image.
    Image,
    /// A network of the host or of its cluster.
    Network,
    /// A volume.
    Volume,
    /// A Swarm service.
    Service,
    /// A Swarm task.
    Task,
    /// A Swarm node.
    Node,
    /// A Swarm secret.
    Secret,
    /// A Swarm config.
    Config,
}

impl Client {
    /// The version of the Engine API that the client uses.
    pub fn api_version() -> String {
        version_text(API_VERSION)
    }

    /// The compact JSON of one object. With `size`, a container has its sizes.
    pub async fn inspect_json(&self, kind: ObjectKind, name: &str, size: bool) -> Result<String> {
        if name.is_empty() {
            return Err(Error::invalid("the name or ID is empty"));
        }
        let of = |pattern| Address::of(pattern, name);
        let address = match kind {
            ObjectKind::Container => of("/containers/{}/json").flag("size", size),
            ObjectKind::Image => of("/images/{}/json"),
            ObjectKind::Network => of("/networks/{}"),
            ObjectKind::Volume => of("/volumes/{}"),
            ObjectKind::Service => of("/services/{}").flag("insertDefaults", true),
            ObjectKind::Task => of("/tasks/{}"),
            ObjectKind::Node => of("/nodes/{}"),
            ObjectKind::Secret => of("/secrets/{}"),
            ObjectKind::Config => of("/configs/{}"),
        };
        let answer = Ask::get(address).answer(&self.connections).await?;
        Ok(String::from_utf8_lossy(answer.body().trim_ascii()).into_owned())
    }

    /// The response of `/info`.
    pub async fn info_json(&self) -> Result<Value> {
        Ask::get(Address::new("/info"))
            .read(&self.connections)
            .await
    }

    /// The response of `/version`.
    pub async fn version_json(&self) -> Result<Value> {
        Ask::get(Address::new("/version"))
            .read(&self.connections)
            .await
    }

    /// The lines of `/events`.
    pub async fn events_json(&self, wanted: &EventFilter) -> Result<Stream<Value>> {
        let ask = Ask::get(events_address(wanted));
        Ok(until_error(ask.lines(&self.connections).await?))
    }
}
