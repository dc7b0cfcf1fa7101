//! [`Telemetry`] over the daemon's socket.

use async_trait::async_trait;
use orc_base::{Result, Time};
use orc_host::network::trace::{
    DestinationFindings, ListenerQuery, SourceFindings, Trace, TraceRequest,
};
use orc_host::stream::Stream;
use orc_host::telemetry::{
    LogEvent, LogQuery, NodeSample, Report, Sample, TailUpdate, Telemetry, Usage,
};

use crate::client::Client;
use crate::client::request::ApiRequest;
use crate::client::storage::map_outdated_daemon;
use crate::client::uri::RequestUri;

#[async_trait]
impl Telemetry for Client {
    async fn container_metrics(&self) -> Result<String> {
        let request = ApiRequest::get(RequestUri::new("/orc/v1/metrics"));
        let response = request
            .send(&self.connections)
            .await
            .map_err(map_outdated_daemon)?;
        Ok(String::from_utf8_lossy(response.body()).into_owned())
    }

    async fn resources(&self, local: bool) -> Result<Report<NodeSample>> {
        let uri = RequestUri::new("/orc/v1/resources").flag("local", local);
        ApiRequest::get(uri)
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn resource_history(&self, node: &str, container: &str) -> Result<Vec<Sample>> {
        let uri = RequestUri::with_name("/orc/v1/resources/{}", container).param("node", node);
        ApiRequest::get(uri).read(&self.connections).await
    }

    async fn usage(&self, since: Time, until: Time, local: bool) -> Result<Report<Usage>> {
        let uri = RequestUri::new("/orc/v1/usage")
            .param("since", &since.to_string())
            .param("until", &until.to_string())
            .flag("local", local);
        ApiRequest::get(uri)
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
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
        let uri = RequestUri::new("/orc/v1/logs")
            .param("name", &selector.name)
            .param("project", &selector.project)
            .param("namespace", &selector.namespace)
            .param("pattern", pattern)
            .optional_param("since", since.map(|time| time.to_string()).as_deref())
            .optional_param("until", until.map(|time| time.to_string()).as_deref())
            .optional_param("tail", tail.map(|lines| lines.to_string()).as_deref())
            .flag("follow", *follow)
            .flag("local", local);
        ApiRequest::get(uri)
            .lines(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn log_tails(&self) -> Result<Stream<TailUpdate>> {
        let request = ApiRequest::get(RequestUri::new("/orc/v1/logs/tails"));
        request
            .lines(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn trace(&self, request: &TraceRequest) -> Result<Trace> {
        let api_request = ApiRequest::post(RequestUri::new("/orc/v1/trace")).json(request)?;
        api_request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn trace_source(&self, request: &TraceRequest) -> Result<Option<SourceFindings>> {
        let api_request =
            ApiRequest::post(RequestUri::new("/orc/v1/trace/source")).json(request)?;
        api_request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn trace_listener(&self, query: &ListenerQuery) -> Result<Option<DestinationFindings>> {
        let request = ApiRequest::post(RequestUri::new("/orc/v1/trace/listener")).json(query)?;
        request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }
}
