//! Handlers for [`LocalIngress`].

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hyper::StatusCode;
use orc_base::{Error, Result};
use orc_host::ingress::{LocalIngress, refused_port_message};

use crate::server::call::Call;
use crate::server::reply::{self, Reply};

/// A cluster's route table includes all its certificates.
const MAX_TABLE_BYTES: usize = 64 << 20;

fn ingress(call: &Call) -> Result<Arc<dyn LocalIngress>> {
    let missing = || Error::unsupported("this server does not support routes");
    call.ingress.clone().ok_or_else(missing)
}

/// Runs `stop` on the request's container, draining its in-flight HTTP requests so that they do not fail.
pub(crate) async fn draining(call: &Call, stop: BoxFuture<'_, Result<()>>) -> Result<()> {
    match &call.ingress {
        Some(ingress) => ingress.drain_and_stop(&call.name, stop).await,
        None => stop.await,
    }
}

/// `GET /orc/v1/compose/{project}/routes`
pub(crate) async fn project_routes(call: Call) -> Result<Reply> {
    reply::ok(&ingress(&call)?.project_routes(&call.name).await?)
}

/// `POST /orc/v1/compose/{project}/routes`
pub(crate) async fn set(mut call: Call) -> Result<Reply> {
    let services = call.json().await?;
    ingress(&call)?.set_routes(&call.name, &services).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `GET /orc/v1/routes`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    if call.is_scoped {
        return reply::ok(&ingress(&call)?.routes(call.query.flag("local")).await?);
    }
    let mut report = ingress(&call)?.routes(true).await?;
    if !call.query.flag("local") && report.routes.iter().any(|route| route.cluster) {
        let peers = call.membership.telemetry().await?.peer_routes().await?;
        report.warnings.extend(peers.warnings);
        for (node, peer) in peers.items {
            let with_node = |warning| format!("node {node}: {warning}");
            report.warnings.extend(peer.warnings.iter().map(with_node));
            for peer_route in peer.routes.iter().filter(|route| route.cluster) {
                let local_route = report
                    .routes
                    .iter_mut()
                    .find(|local_route| local_route.name == peer_route.name);
                if let Some(local_route) = local_route {
                    local_route.traffic.add(&peer_route.traffic);
                    local_route.refused_ports.extend(&peer_route.refused_ports);
                }
            }
        }
    }
    let mut json = serde_json::to_value(&report)?;
    for (index, route) in report.routes.iter().enumerate() {
        let percentiles = [0.5, 0.95, 0.99].map(|quantile| route.traffic.quantile(quantile));
        json["routes"][index]["percentiles"] = serde_json::json!(percentiles);
        json["routes"][index]["refusals"] = route
            .refused_ports
            .iter()
            .copied()
            .map(refused_port_message)
            .collect();
    }
    reply::ok(&json)
}

/// `POST /orc/v1/routes/sync`
pub(crate) async fn sync(mut call: Call) -> Result<Reply> {
    let request = call.json_up_to(MAX_TABLE_BYTES).await?;
    reply::ok(&ingress(&call)?.sync(&request).await?)
}
