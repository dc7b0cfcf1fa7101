//! Implements [`Telemetry`] for a daemon. It covers the local host, and on a manager all nodes.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::try_join_all;
use futures_util::stream;
use orc_base::error::excerpt;
use orc_base::{Clock, Error, Kind, Result, Time};
use orc_docker_api::Client;
use orc_engine::Engine;
use orc_host::Containers as _;
use orc_host::container::origin::Origin;
use orc_host::ingress::{Ingress as _, RouteReport};
use orc_host::network::trace::{
    DestinationFindings, ListenerQuery, Rules, SourceFindings, Trace, TraceRequest,
};
use orc_host::stream::Stream;
use orc_host::telemetry::{
    DiskSpace, LogEvent, LogQuery, NodeSample, Report, Sample, TailUpdate, Telemetry, Usage,
};
use orc_kube::kinds::{NETWORK_POLICY, POD};
use orc_kube::{Object, Target, selector};
use orc_telemetry::logs::{self, Filter};
use orc_telemetry::{Meter, trace};

use crate::peers::{Peers, with_timeout};
use crate::task_logs::LogCollector;

/// A daemon's telemetry sources, given its cluster role at the time of the request.
pub(crate) struct DaemonTelemetry {
    pub(crate) engine: Arc<Engine>,
    pub(crate) meter: Arc<Meter>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Empty outside a cluster.
    pub(crate) node: String,
    pub(crate) manager: Option<Arc<LogCollector>>,
}

impl DaemonTelemetry {
    fn peers(&self, local: bool) -> Option<&Peers> {
        self.manager
            .as_ref()
            .filter(|_| !local)
            .map(|manager| &manager.peers)
    }

    /// The warning that a worker returns for a cluster-wide request.
    fn partial_warning(&self, local: bool) -> Option<String> {
        (!local && !self.node.is_empty() && self.manager.is_none()).then(|| {
            format!(
                "this covers only node {}: run the command on a manager for the whole cluster",
                self.node
            )
        })
    }

    /// Adds the other nodes' items to the local `items`.
    async fn report<T, F>(
        &self,
        items: Vec<T>,
        local: bool,
        query: impl Fn(Client) -> F,
    ) -> Result<Report<T>>
    where
        F: Future<Output = Result<Report<T>>>,
    {
        let warnings = self.partial_warning(local).into_iter().collect();
        let mut report = Report { items, warnings };
        if let Some(peers) = self.peers(local) {
            for (node, response) in peers.query_all(query).await? {
                match response {
                    Ok(response) => report.items.extend(response.items),
                    Err(error) => report
                        .warnings
                        .push(format!("node {node} is not included: {error}")),
                }
            }
        }
        Ok(report)
    }

    /// Traces from the source. Also returns the daemon that runs the source, or `None` if it is local.
    async fn find_source(
        &self,
        request: &TraceRequest,
    ) -> Result<(SourceFindings, Option<Client>)> {
        if let Some(attempt) = self.trace_source(request).await? {
            return Ok((attempt, None));
        }
        let mut missing = String::new();
        if let Some(peers) = self.peers(false) {
            // Query the nodes sequentially, because a node that has the source sends packets.
            for (node, client) in peers.other_nodes().await? {
                let search = async {
                    let client = client?;
                    Ok(client
                        .trace_source(request)
                        .await?
                        .map(|attempt| (attempt, Some(client))))
                };
                match with_timeout(search).await {
                    Ok(Some(found)) => return Ok(found),
                    Ok(None) => {}
                    Err(error) if error.kind() == Kind::Invalid => return Err(error),
                    Err(error) => missing += &format!("; node {node} was not searched: {error}"),
                }
            }
        }
        // Not `NotFound`, which a client would interpret as a daemon that lacks this endpoint.
        Err(Error::invalid(format!(
            "no running container, service or pod matches `{}`{missing}",
            excerpt(&request.from.name)
        )))
    }

    /// Every node uses the same bridge subnets, so only pod addresses are searched for beyond the source's
    /// node.
    async fn find_listener(
        &self,
        query: ListenerQuery,
        attempt: &SourceFindings,
        source_daemon: Option<&Client>,
    ) -> Result<Option<DestinationFindings>> {
        let Some(peers) = self.peers(!attempt.is_cluster) else {
            return match source_daemon {
                Some(daemon) => with_timeout(daemon.trace_listener(&query)).await,
                None => self.trace_listener(&query).await,
            };
        };
        let mut found = self.trace_listener(&query).await?;
        if found.is_none() {
            let responses =
                peers.query_all(|daemon| async move { daemon.trace_listener(&query).await });
            found = responses
                .await?
                .into_iter()
                .find_map(|(_, response)| response.ok()?);
        }
        if let Some(listener) = &mut found {
            self.fill_policy_names(&listener.origin, "Ingress", &mut listener.ingress)
                .await?;
        }
        Ok(found)
    }

    /// Fills in the names of the NetworkPolicies that select `pod` in `direction`.
    async fn fill_policy_names(
        &self,
        pod: &Origin,
        direction: &str,
        rules: &mut Rules,
    ) -> Result<()> {
        let Some(peers) = self.peers(rules.allowed.is_none()) else {
            return Ok(());
        };
        let found = peers
            .objects
            .get(&Target::new(&POD, &pod.namespace, &pod.pod), "0")
            .await?;
        let labels = found.labels().into_iter();
        let labels = labels
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        let applies = |policy: &&Object| {
            let pods = serde_json::from_value(policy.get(&["spec", "podSelector"]).clone());
            policy
                .list(&["spec", "policyTypes"])
                .iter()
                .any(|policy_type| policy_type == direction)
                && selector::matches(&pods.unwrap_or_default(), &labels)
        };
        let policies = peers.list(&NETWORK_POLICY, &pod.namespace).await?;
        let name = |policy: &Object| format!("{}/{}", policy.namespace(), policy.name());
        rules.names = policies.iter().filter(applies).map(name).collect();
        Ok(())
    }
}

#[async_trait]
impl Telemetry for DaemonTelemetry {
    async fn container_metrics(&self) -> Result<String> {
        orc_telemetry::cadvisor::scrape(self.engine.clone()).await
    }

    async fn resources(&self, local: bool) -> Result<Report<NodeSample>> {
        let disk = rustix::fs::statvfs(self.engine.dirs().data()).ok();
        let own = NodeSample {
            disk: disk.map(|disk| DiskSpace {
                size: disk.f_blocks * disk.f_frsize,
                available: disk.f_bavail * disk.f_frsize,
            }),
            node: self.node.clone(),
            ..self.meter.latest().await?
        };
        self.report(vec![own], local, |daemon| async move {
            daemon.resources(true).await
        })
        .await
    }

    async fn resource_history(&self, node: &str, container: &str) -> Result<Vec<Sample>> {
        if node.is_empty() || node == self.node {
            return self
                .meter
                .history(&self.engine.inspect_container(container).await?.id)
                .await;
        }
        let peers = self
            .peers(false)
            .ok_or_else(|| Error::unavailable("only a manager can reach other nodes"))?;
        with_timeout(peers.client(node).resource_history("", container)).await
    }

    async fn usage(&self, since: Time, until: Time, local: bool) -> Result<Report<Usage>> {
        let mut own = self.meter.usage(since, until).await?;
        own.iter_mut()
            .for_each(|row| row.node.clone_from(&self.node));
        self.report(own, local, |daemon| async move {
            daemon.usage(since, until, true).await
        })
        .await
    }

    async fn search_logs(&self, query: &LogQuery, local: bool) -> Result<Stream<LogEvent>> {
        let (filter, started_at) = (Filter::new(query)?, self.clock.now());
        let mut streams = vec![
            logs::search(self.engine.clone(), &self.node, &filter, || {
                self.clock.now()
            })
            .await?,
        ];
        if let Some(message) = self.partial_warning(local) {
            streams.push(Box::pin(stream::iter([Ok(LogEvent::Warning { message })])));
        }
        if let Some(LogCollector { peers, archive, .. }) =
            self.manager.as_deref().filter(|_| !local)
        {
            let others = peers
                .query_all(|daemon| async move { daemon.search_logs(query, true).await })
                .await?;
            let reached = others
                .iter()
                .filter(|(_, response)| response.is_ok())
                .map(|(node, _)| node.as_str());
            let reached: Vec<&str> = reached.chain([self.node.as_str()]).collect();
            streams.extend(archive.search(&filter, &reached, self.clock.now()));
            for (node, first) in others {
                let daemon = peers.client(&node);
                streams.push(logs::follow_with_reconnect(
                    node,
                    daemon,
                    query.clone(),
                    first,
                    started_at,
                ));
            }
        }
        Ok(logs::merge(streams, query.tail))
    }

    async fn log_tails(&self) -> Result<Stream<TailUpdate>> {
        Ok(logs::watch_tails(self.engine.clone()))
    }

    async fn peer_routes(&self) -> Result<Report<(String, RouteReport)>> {
        let mut report = Report {
            items: Vec::new(),
            warnings: self.partial_warning(false).into_iter().collect(),
        };
        if let Some(peers) = self.peers(false) {
            for (node, response) in peers
                .query_all(|daemon| async move { daemon.routes(true).await })
                .await?
            {
                match response {
                    Ok(response) => report.items.push((node, response)),
                    Err(error) => report
                        .warnings
                        .push(format!("node {node} is not included: {error}")),
                }
            }
        }
        Ok(report)
    }

    async fn trace(&self, request: &TraceRequest) -> Result<Trace> {
        let (mut attempt, source_daemon) = self.find_source(request).await?;
        if attempt.is_cluster && self.manager.is_none() {
            return Err(Error::unavailable(
                "the destination may be on any node: run the trace on a manager",
            ));
        }
        self.fill_policy_names(&attempt.source, "Egress", &mut attempt.egress)
            .await?;
        let listeners = attempt.endpoints.iter().map(|&address| {
            let query = ListenerQuery {
                address,
                protocol: request.protocol,
            };
            self.find_listener(query, &attempt, source_daemon.as_ref())
        });
        let listeners = try_join_all(listeners).await?;
        Ok(trace::diagnose(request, &attempt, &listeners))
    }

    async fn trace_source(&self, request: &TraceRequest) -> Result<Option<SourceFindings>> {
        trace::probe_source(&self.engine, request).await
    }

    async fn trace_listener(&self, query: &ListenerQuery) -> Result<Option<DestinationFindings>> {
        trace::probe_listener(&self.engine, query).await
    }
}
