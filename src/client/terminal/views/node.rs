//! `node ls` and `node inspect --pretty`.

use orc_base::units;
use orc_host::swarm::{Cluster, Node, NodeState};

use crate::format::{Column, Row};
use crate::outline::Outline;
use crate::views::describe::pairs;
use crate::views::service::capitalize;

/// The default columns.
pub const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("HOSTNAME", "Hostname"),
    ("STATUS", "Status"),
    ("AVAILABILITY", "Availability"),
    ("MANAGER STATUS", "ManagerStatus"),
    ("ENGINE VERSION", "EngineVersion"),
];

/// The type and message of each problem of a node that is up.
pub fn problems(node: &Node) -> impl Iterator<Item = (&str, &str)> {
    let lines = node
        .message
        .lines()
        .filter(|_| node.state == NodeState::Ready);
    lines.filter_map(|line| line.split_once(": "))
}

/// Contains no spaces, so that the columns stay where scripts expect them.
fn status(node: &Node) -> String {
    let kinds = Vec::from_iter(problems(node).map(|(kind, _)| kind));
    if kinds.is_empty() {
        capitalize(node.state.as_str())
    } else {
        kinds.join(",")
    }
}

/// One row of `node ls`.
pub fn row(node: &Node, is_self: bool) -> Row {
    let manager = match &node.manager {
        None => "",
        Some(manager) if manager.is_leader => "Leader",
        Some(manager) if manager.is_reachable => "Reachable",
        Some(_) => "Unreachable",
    };
    Row::with_labels(&node.spec.labels)
        .with("Availability", capitalize(node.spec.availability.as_str()))
        .with("EngineVersion", node.engine_version.clone())
        .with("Hostname", node.name.clone())
        .with("ID", node.id.clone())
        .with("ManagerStatus", manager)
        .with("Self", is_self)
        .with("Status", status(node))
        // Nodes renew their certificates themselves.
        .with("TLSStatus", "Ready")
}

/// The details of a node.
pub fn pretty(node: &Node, cluster: &Cluster) -> String {
    let mut page = Outline::default();
    page.field("ID", &node.id);
    page.list("Labels", pairs(&node.spec.labels));
    page.field("Hostname", &node.name)
        .field("Joined at", &node.created.to_string())
        .heading("Status")
        .field(" State", &capitalize(node.state.as_str()))
        .field(" Message", &node.message.replace('\n', "; "))
        .field(
            " Availability",
            &capitalize(node.spec.availability.as_str()),
        );
    if let Some(address) = node.address {
        page.field(" Address", &address.to_string());
    }
    if let Some(manager) = &node.manager {
        let yes_no = |value: bool| if value { "Yes" } else { "No" };
        page.heading("Manager Status")
            .field(" Address", &manager.address.to_string())
            .field(" Reachable", yes_no(manager.is_reachable))
            .field(" Leader", yes_no(manager.is_leader));
    }
    page.heading("Platform")
        .field(" Operating System", "linux")
        .field(" Architecture", &node.architecture)
        .heading("Resources")
        .field(" CPUs", &(node.nano_cpus / 1_000_000_000).to_string())
        .field(" Memory", &units::format_bytes_binary(node.memory_bytes))
        .field("Engine Version", &node.engine_version)
        .list(
            "Root certificate",
            cluster.root_certificates.lines().map(str::to_owned),
        );
    page.render()
}
