//! `node ls` and `node inspect --pretty`.

use orc_base::units;
use orc_host::swarm::{Cluster, Node, NodeState};

use crate::format::{Column, Row};
use crate::outline::Outline;
use crate::views::describe::pairs;
use crate::views::service::capital;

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

/// One word, so that the columns stay where scripts expect them.
fn status(node: &Node) -> String {
    let kinds = Vec::from_iter(problems(node).map(|(kind, _)| kind));
    if kinds.is_empty() {
        capital(node.state.as_str())
    } else {
        kinds.join(",")
    }
}

/// One row of `node ls`.
pub fn row(node: &Node, is_own: bool) -> Row {
    let manager = match &node.manager {
        None => "",
        Some(manager) if manager.is_leader => "Leader",
        Some(manager) if manager.is_reachable => "Reachable",
        Some(_) => "Unreachable",
    };
    Row::labelled(&node.spec.labels)
        .with("Availability", capital(node.spec.availability.as_str()))
        .with("EngineVersion", node.engine_version.clone())
        .with("Hostname", node.name.clone())
        .with("ID", node.id.clone())
        .with("ManagerStatus", manager)
        .with("Self", is_own)
        .with("Status", status(node))
        // Nodes renew their certificates themselves.
        .with("TLSStatus", "Ready")
}

/// The details of a node.
pub fn pretty(node: &Node, cluster: &Cluster) -> String {
    let mut page = Outline::default();
    page.say("ID", &node.id);
    page.list("Labels", pairs(&node.spec.labels));
    page.say("Hostname", &node.name)
        .say("Joined at", &node.created.to_string())
        .head("Status")
        .say(" State", &capital(node.state.as_str()))
        .say(" Message", &node.message.replace('\n', "; "))
        .say(" Availability", &capital(node.spec.availability.as_str()));
    if let Some(address) = node.address {
        page.say(" Address", &address.to_string());
    }
    if let Some(manager) = &node.manager {
        let yes = |is: bool| if is { "Yes" } else { "No" };
        page.head("Manager Status")
            .say(" Address", &manager.address.to_string())
            .say(" Reachable", yes(manager.is_reachable))
            .say(" Leader", yes(manager.is_leader));
    }
    page.head("Platform")
        .say(" Operating System", "linux")
        .say(" Architecture", &node.architecture)
        .head("Resources")
        .say(" CPUs", &(node.nano_cpus / 1_000_000_000).to_string())
        .say(" Memory", &units::format_bytes_binary(node.memory_bytes))
        .say("Engine Version", &node.engine_version)
        .list("Root certificate", cluster.roots.lines().map(str::to_owned));
    page.text()
}
