//! Handlers for [`orc_host::ingress::LocalIngress`].

use futures_util::future::BoxFuture;
use orc_base::Result;
use orc_host::ingress::refused_port_message;

use crate::server::call::Call;
use crate::server::reply::{self, Reply};

/// Runs `stop` on the request's container, draining its in-flight HTTP requests so that they do not fail.
pub(crate) async fn draining(call: &Call, stop: BoxFuture<'_, Result<()>>) -> Result<()> {
    match &call.ingress {
        Some(ingress) => ingress.drain_and_stop(&call.name, stop).await,
        None => stop.await,
    }
}

/// `GET /orc/v1/routes`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    if call.is_scoped {
        return reply::ok(&call.ingress()?.routes(call.query.flag("local")).await?);
    }
    let mut report = call.ingress()?.routes(true).await?;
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
                    if peer.has_stalled_proxy() {
                        let note = format!("the proxy of node {node} does not respond");
                        local_route.notes.push(note);
                    }
                    local_route.traffic.add(&peer_route.traffic);
                    local_route.refused_ports.extend(&peer_route.refused_ports);
                    // That node answers. This one's trouble is among the report's problems.
                    if peer_route.outages.is_empty() {
                        let outages = std::mem::take(&mut local_route.outages);
                        local_route.errors.retain(|error| !outages.contains(error));
                    }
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
