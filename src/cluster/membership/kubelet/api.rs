//! The listener and the paths of the kubelet API.

use std::net::IpAddr;
use std::sync::Arc;

use orc_apiserver::server::kubelet::Endpoints;
use orc_apiserver::server::state::Metrics;
use orc_base::{Error, Result};
use orc_engine::Engine;
use orc_kubelet::PodSnapshot;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::kubelet::containers::running_pods;
use crate::kubelet::metrics;
pub(crate) use crate::kubelet::summary::Sources;

/// Some programs, such as the Prometheus Operator, do not look the port up.
const STANDARD_PORT: u16 = 10250;

/// Uses any free port if the standard one is taken, or if a real kubelet will need it. `None` if the address is gone.
pub(crate) async fn bind(address: IpAddr, engine: &Engine) -> Option<TcpListener> {
    if !engine.shares_host_with_kubelet()
        && let Ok(listener) = TcpListener::bind((address, STANDARD_PORT)).await
    {
        return Some(listener);
    }
    TcpListener::bind((address, 0)).await.ok()
}

pub(crate) fn endpoints(sources: Sources, daemon_metrics: Metrics) -> Endpoints {
    let sources = Arc::new(sources);
    Arc::new(move |path| {
        let (sources, daemon_metrics) = (sources.clone(), daemon_metrics.clone());
        Box::pin(async move { get(&sources, &daemon_metrics, &path).await })
    })
}

async fn get(sources: &Sources, daemon_metrics: &Metrics, path: &str) -> Result<String> {
    Ok(match path {
        "healthz" | "healthz/ping" | "healthz/syncloop" => "ok".to_owned(),
        "metrics" => daemon_metrics() + &metrics::node(sources).await?,
        "metrics/cadvisor" => orc_telemetry::cadvisor::scrape(sources.engine.clone()).await?,
        "metrics/probes" => metrics::probes(&sources.agent.pods()),
        "metrics/resource" => metrics::resource(sources).await?,
        "metrics/slis" => orc_apiserver::metrics::health_checks(&[("ping", "healthz", true)]),
        "pods" => pod_list(
            sources
                .agent
                .pods()
                .iter()
                .map(PodSnapshot::object)
                .cloned()
                .collect(),
        ),
        "runningpods" => pod_list(running_pods(&*sources.engine).await?),
        "stats/summary" => serde_json::to_string(&sources.summary().await?)?,
        _ => {
            return Err(Error::not_found(
                "the node serves only /healthz, /metrics, /metrics/cadvisor, /metrics/probes, /metrics/resource, /metrics/slis, /pods, /runningpods and /stats/summary",
            ));
        }
    })
}

fn pod_list(pods: Vec<Value>) -> String {
    let mut list = json!({ "kind": "PodList", "apiVersion": "v1", "metadata": {} });
    list["items"] = pods.into();
    list.to_string()
}
