//! The daemon's raw JSON, as Docker's clients receive it, for `inspect` and `--format`.

use futures_util::StreamExt;
use orc_base::{Error, Result, Time};
use orc_host::event::{Event, EventFilter};
use orc_host::stream::Stream;
use serde_json::Value;

use crate::client::request::ApiRequest;
use crate::client::uri::RequestUri;
use crate::client::{Client, events_uri, until_error};
use crate::convert::event;
use crate::convert::filter::Filters;
use crate::convert::info::{API_VERSION, format_version};

/// The kinds of objects that can be inspected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    Container,
    Image,
    /// A network of the host or of its cluster.
    Network,
    Volume,
    Service,
    Task,
    Node,
    Secret,
    Config,
}

/// The parameters of `/events`.
#[derive(Debug)]
pub struct EventQuery {
    pub filters: Filters,
    pub since: Option<Time>,
    pub until: Option<Time>,
}

impl Client {
    /// The version of the Engine API that the client uses.
    pub fn api_version() -> String {
        format_version(API_VERSION)
    }

    /// The compact JSON of one object. With `size`, a container has its sizes.
    pub async fn inspect_json(
        &self,
        kind: ObjectKind,
        name: &str,
        details: bool,
    ) -> Result<String> {
        if name.is_empty() {
            return Err(Error::invalid("the name or ID is empty"));
        }
        let uri_for = |pattern| RequestUri::with_name(pattern, name);
        let uri = match kind {
            ObjectKind::Container => uri_for("/containers/{}/json").flag("size", details),
            ObjectKind::Image => uri_for("/images/{}/json"),
            ObjectKind::Network => uri_for("/networks/{}").flag("verbose", details),
            ObjectKind::Volume => uri_for("/volumes/{}"),
            ObjectKind::Service => uri_for("/services/{}").flag("insertDefaults", true),
            ObjectKind::Task => uri_for("/tasks/{}"),
            ObjectKind::Node => uri_for("/nodes/{}"),
            ObjectKind::Secret => uri_for("/secrets/{}"),
            ObjectKind::Config => uri_for("/configs/{}"),
        };
        let response = ApiRequest::get(uri).send(&self.connections).await?;
        Ok(String::from_utf8_lossy(response.body().trim_ascii()).into_owned())
    }

    /// The response of `/info`.
    pub async fn info_json(&self) -> Result<Value> {
        ApiRequest::get(RequestUri::new("/info"))
            .read(&self.connections)
            .await
    }

    /// The response of `/version`.
    pub async fn version_json(&self) -> Result<Value> {
        ApiRequest::get(RequestUri::new("/version"))
            .read(&self.connections)
            .await
    }

    /// The events that match Docker's filters, which the daemon applies.
    pub async fn find_events(&self, query: EventQuery) -> Result<Stream<Event>> {
        let lines = self.events_json(query).await?;
        Ok(Box::pin(lines.map(|line| {
            event::from_wire(serde_json::from_value(line?)?)
        })))
    }

    /// The lines of `/events`.
    pub async fn events_json(&self, query: EventQuery) -> Result<Stream<Value>> {
        let EventQuery {
            mut filters,
            since,
            until,
        } = query;
        // Without a scope, orc's client gets neither the events of the cluster nor those of health checks.
        let mut scopes = filters.take("scope");
        if scopes.is_empty() {
            scopes = vec!["local".into(), "swarm".into()];
        }
        filters.add("scope", scopes);
        let period = EventFilter {
            since,
            until,
            ..EventFilter::default()
        };
        let request = ApiRequest::get(events_uri(&period).filtered(&filters));
        Ok(until_error(request.lines(&self.connections).await?))
    }
}
