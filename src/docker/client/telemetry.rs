//! [`Telemetry`] over the daemon's socket.

use async_trait::async_trait;
use orc_base::{Result, Time};
use orc_host::stream::Stream;
use orc_host::telemetry::{
    LogEvent, LogQuery, NodeSample, Report, Sample, TailUpdate, Telemetry, Usage,
};
use orc_host::trace::{Attempt, Listener, ListenerQuery, Trace, TraceRequest};

use crate::client::Client;
use crate::client::address::Address;
use crate::client::request::Ask;
use crate::client::storage::outdated;

#[async_trait]
impl Telemetry for Client {
    async fn container_metrics(&self) -> Result<String> {
        let ask = Ask::get(Address::new("/orc/v1/metrics"));
        let response = ask.answer(&self.connections).await.map_err(outdated)?;
        Ok(String::from_utf8_lossy(response.body()).into_owned())
    }

    async fn resources(&self, local: bool) -> Result<Report<NodeSample>> {
        let address = Address::new("/orc/v1/resources").flag("local", local);
        Ask::get(address)
            .read(&self.connections)
            .await
            .map_err(outdated)
    }

    async fn resource_history(&self, node: &str, container: &str) -> Result<Vec<Sample>> {
        let address = Address::of("/orc/v1/resources/{}", container).with("node", node);
        Ask::get(address).read(&self.connections).await
    }

    async fn usage(&self, since: Time, until: Time, local: bool) -> Result<Report<Usage>> {
        let address = Address::new("/orc/v1/usage")
            .with("since", &since.to_string())
            .with("until", &until.to_string())
            .flag("local", local);
        Ask::get(address)
            .read(&self.connections)
            .await
            .map_err(outdated)
    }

    async fn search_logs(&self, query: &LogQuery, local: bool) -> Result<Stream<LogEvent>> {
        let LogQuery {
            selector,
            pattern,
            since,
            until,
            tail,
            follow,
        } = query;
        let address = Address::new("/orc/v1/logs")
            .with("name", &selector.name)
            .with("project", &selector.project)
            .with("namespace", &selector.namespace)
            .with("pattern", pattern)
            .maybe("since", since.map(|time| time.to_string()).as_deref())
            .maybe("until", until.map(|time| time.to_string()).as_deref())
            .maybe("tail", tail.map(|lines| lines.to_string()).as_deref())
            .flag("follow", *follow)
            .flag("local", local);
        Ask::get(address)
            .lines(&self.connections)
            .await
            .map_err(outdated)
    }

    async fn log_tails(&self) -> Result<Stream<TailUpdate>> {
        let ask = Ask::get(Address::new("/orc/v1/logs/tails"));
        ask.lines(&self.connections).await.map_err(outdated)
    }

    async fn trace(&self, request: &TraceRequest) -> Result<Trace> {
        let ask = Ask::post(Address::new("/orc/v1/trace")).json(request)?;
        ask.read(&self.connections).await.map_err(outdated)
    }

    async fn trace_source(&self, request: &TraceRequest) -> Result<Option<Attempt>> {
        let ask = Ask::post(Address::new("/orc/v1/trace/source")).json(request)?;
        ask.read(&self.connections).await.map_err(outdated)
    }

    async fn trace_listener(&self, query: &ListenerQuery) -> Result<Option<Listener>> {
        let ask = Ask::post(Address::new("/orc/v1/trace/listener")).json(query)?;
        ask.read(&self.connections).await.map_err(outdated)
    }
}
