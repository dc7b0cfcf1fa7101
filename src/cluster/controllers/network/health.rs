//! Serves `healthCheckNodePort` as kube-proxy does: 200 if the Service has a ready endpoint on this node, else 503.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use k8s_openapi::api::core::v1::Service;
use orc_base::Context as _;
use orc_base::duty::Duty;
use orc_base::task::Tasks;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::network::slices::is_ready;
use crate::network::table::proxied_spec;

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
            let spec = proxied_spec(service).filter(|spec| {
                spec.type_.as_deref() == Some("LoadBalancer")
                    && spec.external_traffic_policy.as_deref() == Some("Local")
            });
            let Some(port) = spec.and_then(|spec| u16::try_from(spec.health_check_node_port?).ok())
            else {
                continue;
            };
            let body = report(cache, service, node);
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

/// The body of the response. A pod of a dual-stack Service counts once.
fn report(cache: &Cache, service: &Service, node: &str) -> Value {
    let (namespace, name) = (service.namespace(), service.name());
    let mut by_family: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
    for slice in cache.endpoint_slices.in_namespace(namespace) {
        let owner = slice.labels().get("kubernetes.io/service-name");
        if owner.is_some_and(|owner| owner == name) {
            let local = slice.endpoints.iter().flatten().filter(|endpoint| {
                is_ready(endpoint) && endpoint.node_name.as_deref() == Some(node)
            });
            let addresses = by_family.entry(&slice.address_type).or_default();
            addresses.extend(local.filter_map(|endpoint| endpoint.addresses.first()));
        }
    }
    json!({
        "service": { "namespace": namespace, "name": name },
        "localEndpoints": by_family.values().map(BTreeSet::len).max().unwrap_or(0),
        "serviceProxyHealthy": true,
    })
}

fn response(body: &Value) -> hyper::http::Result<hyper::Response<String>> {
    let count = body["localEndpoints"].as_u64().unwrap_or(0);
    hyper::Response::builder()
        .status(if count == 0 { 503 } else { 200 })
        .header("content-type", "application/json")
        .header("x-content-type-options", "nosniff")
        .header("x-load-balancing-endpoint-weight", count)
        .body(body.to_string())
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
        let respond = service_fn(move |_| std::future::ready(response(&body.borrow())));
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

#[test]
fn reports_ready_local_endpoints() {
    let slice = |family: &str, address: &str| {
        format!(
            r#"slice default/{family} label:kubernetes.io/service-name=web :addressType={family} :endpoints=[{{"addresses":["{address}1"],"nodeName":"n1"}},{{"addresses":["{address}2"],"nodeName":"n2","conditions":{{"ready":false}}}}]"#
        )
    };
    let (ipv4, ipv6) = (slice("IPv4", "10.0.0."), slice("IPv6", "fd00::"));
    let cache = orc_reconcile::fake::cache(&format!("svc default/web\n{ipv4}\n{ipv6}"));
    let service = cache.services.get("default", "web").unwrap();
    for (node, status, count) in [("n1", 200, 1), ("n2", 503, 0)] {
        let response = response(&report(&cache, service, node)).unwrap();
        assert_eq!(response.status(), status);
        let weight = &response.headers()["x-load-balancing-endpoint-weight"];
        assert_eq!(*weight, count.to_string());
        assert_eq!(
            response.body().parse::<Value>().unwrap(),
            json!({ "service": { "namespace": "default", "name": "web" }, "localEndpoints": count, "serviceProxyHealthy": true })
        );
    }
}
