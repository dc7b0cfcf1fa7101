//! The nodes of a cluster.

use hyper::StatusCode;
use orc_base::{Error, Result};
use orc_host::swarm::{self, Node};

use crate::convert::cluster;
use crate::convert::filter::{self, Filters, Label};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::wire::cluster as wire;

/// `GET /nodes`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let wanted = Wanted::of(call.query.filters()?)?;
    let mut nodes = call.membership.nodes().await?;
    nodes.retain(|node| wanted.matches(node));
    let tls = cluster::tls_of_nodes(&call.membership.cluster().await?);
    let rows: Vec<_> = nodes.iter().map(|node| shown(&call, node, &tls)).collect();
    reply::ok(&rows)
}

fn shown(call: &Call, node: &Node, tls: &wire::TlsInfo) -> wire::Node {
    wire::Node {
        orc_node: call.extended().then(|| Box::new(node.clone())),
        ..cluster::node(node, tls)
    }
}

struct Wanted {
    ids: Vec<String>,
    names: Vec<String>,
    labels: Vec<Label>,
    roles: Vec<String>,
    none: bool,
}

impl Wanted {
    fn of(mut filters: Filters) -> Result<Self> {
        let mut labels = filters.take_labels("node.label");
        // Labels of engines, which orc's nodes do not have apart.
        labels.extend(filters.take_labels("label"));
        let memberships = filters.take("membership");
        let wanted = Self {
            ids: filters.take("id"),
            names: filters.take("name"),
            labels,
            roles: filters.take("role"),
            none: !memberships.is_empty() && !memberships.iter().any(|word| word == "accepted"),
        };
        filters.finish()?;
        filter::known("role", &wanted.roles, &["manager", "worker"])?;
        filter::known("membership", &memberships, &["accepted", "pending"])?;
        Ok(wanted)
    }

    fn matches(&self, node: &Node) -> bool {
        let role = cluster::role(node.spec.is_manager);
        !self.none
            && filter::any(&self.ids, |id| node.id.starts_with(id))
            && filter::any(&self.names, |name| node.name.starts_with(name))
            && filter::any(&self.roles, |wanted| wanted == role)
            && filter::has_labels(&node.spec.labels, &self.labels)
    }
}

async fn find(call: &Call) -> Result<Node> {
    let nodes = call.membership.nodes().await?;
    let found = swarm::find(&nodes, &call.name, |node| (&node.id, &node.name));
    found
        .cloned()
        .ok_or_else(|| Error::not_found(format!("node {} not found", call.shown_name())))
}

/// `GET /nodes/{}`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    let node = find(&call).await?;
    let tls = cluster::tls_of_nodes(&call.membership.cluster().await?);
    reply::ok(&shown(&call, &node, &tls))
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
