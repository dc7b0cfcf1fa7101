//! Handlers for the nodes of a cluster.

use hyper::StatusCode;
use orc_base::{Error, Result};
use orc_host::swarm::{self, Node};

use crate::convert::{cluster, swarm_filter};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::wire::cluster as wire;

/// `GET /nodes`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let mut nodes = call.membership.nodes().await?;
    swarm_filter::retain_nodes(&mut nodes, call.query.filters()?)?;
    let tls = cluster::node_tls_info(&call.membership.cluster().await?);
    let rows: Vec<_> = nodes
        .iter()
        .map(|node| to_wire(&call, node, &tls))
        .collect();
    reply::ok(&rows)
}

fn to_wire(call: &Call, node: &Node, tls: &wire::TlsInfo) -> wire::Node {
    wire::Node {
        orc_node: call.is_extended().then(|| Box::new(node.clone())),
        ..cluster::node_to_wire(node, tls)
    }
}

async fn find(call: &Call) -> Result<Node> {
    let nodes = call.membership.nodes().await?;
    let found = swarm::find(&nodes, &call.name, |node| (&node.id, &node.name));
    found
        .cloned()
        .ok_or_else(|| Error::not_found(format!("node {} not found", call.printable_name())))
}

/// `GET /nodes/{}`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    let node = find(&call).await?;
    let tls = cluster::node_tls_info(&call.membership.cluster().await?);
    reply::ok(&to_wire(&call, &node, &tls))
}

/// `POST /nodes/{}/update`
pub(crate) async fn update(mut call: Call) -> Result<Reply> {
    let body: wire::NodeSpec = call.json().await?;
    let node = find(&call).await?;
    call.check_version(node.version)?;
    let spec = cluster::node_spec(&body)?;
    call.membership.update_node(&node.id, &spec).await?;
    Ok(reply::empty(StatusCode::OK))
}

/// `DELETE /nodes/{}`
pub(crate) async fn remove(call: Call) -> Result<Reply> {
    let node = find(&call).await?;
    let force = call.query.flag("force");
    call.membership.remove_node(&node.id, force).await?;
    Ok(reply::empty(StatusCode::OK))
}
