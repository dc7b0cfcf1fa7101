//! Serves `healthCheckNodePort` as kube-proxy does: 200 if the Service has a ready endpoint on this node, else 503.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use orc_base::Context as _;
use orc_base::duty::Duty;
use orc_base::task::Tasks;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::network::slices::is_ready;

const MAX_CONNECTIONS: usize = 64;
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const BIND_INTERVAL: Duration = Duration::from_secs(3);

/// The servers by port, each with its response body. They keep responding while no manager is reachable.
#[derive(Default)]
pub struct HealthChecks(BTreeMap<u16, (watch::Sender<Value>, Tasks)>);

impl HealthChecks {
    pub(super) fn update(&mut self, cache: &Cache, node: &str) {
        let mut used = BTreeSet::new();
        for service in cache.services.all() {
            let spec = service.spec.as_ref().filter(|spec| {
                spec.type_.as_deref() == Some("LoadBalancer")
                    && spec.external_traffic_policy.as_deref() == Some("Local")
            });
            let Some(port) = spec.and_then(|spec| u16::try_from(spec.health_check_node_port?).ok())
            else {
                continue;
            };
            let (namespace, name) = (service.namespace(), service.name());
            let count = cache
                .endpoint_slices
                .in_namespace(namespace)
                .filter(|slice| {
                    slice
                        .labels()
                        .get("kubernetes.io/service-name")
                        .is_some_and(|owner| owner == name)
                })
                .flat_map(|slice| &slice.endpoints)
                .flatten()
                .filter(|endpoint| {
                    is_ready(endpoint) && endpoint.node_name.as_deref() == Some(node)
                })
                .count();
            let body = json!({ "service": { "namespace": namespace, "name": name }, "localEndpoints": count });
            let (sender, _) = self.0.entry(port).or_insert_with(|| {
                let ((sender, receiver), tasks) = (watch::channel(body.clone()), Tasks::default());
                tasks.spawn("health check node port", serve(port, receiver));
                (sender, tasks)
            });
            sender.send_replace(body);
            used.insert(port);
        }
        self.0.retain(|port, _| used.contains(port));
    }
}

async fn serve(port: u16, body: watch::Receiver<Value>) {
    let bind = || async move {
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))
            .await
            .context(|| format!("open the health check node port {port}"))
    };
    let listener = Duty::new("health-check-port", BIND_INTERVAL)
        .urgent()
        .retry(bind)
        .await;
    let handle = |(stream, _)| {
        let body = body.clone();
        let respond = service_fn(move |_| {
            let body = body.borrow();
            let status: u16 = if body["localEndpoints"] == 0 {
                503
            } else {
                200
            };
            let response = hyper::Response::builder()
                .status(status)
                .header("content-type", "application/json");
            std::future::ready(response.body(body.to_string()))
        });
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .serve_connection(TokioIo::new(stream), respond)
    };
    orc_base::server::serve(
        "health-check-port",
        listener,
        MAX_CONNECTIONS,
        std::future::pending(),
        handle,
    )
    .await;
}
