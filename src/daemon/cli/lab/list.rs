//! `orc lab ls`: lists lab nodes.

use std::collections::BTreeSet;

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_lab::node::NodeRuntime;
use orc_lab::record::{LabRecord, LabStore, Node};
use orc_lab::target;
use orc_terminal::format::{Column, Row};
use orc_terminal::out;

use orc_cli::format_flags::FormatFlags;

const COLUMNS: &[Column] = &[
    ("LAB", "Lab"),
    ("NODE", "Node"),
    ("ROLE", "Role"),
    ("STATUS", "Status"),
    ("ADDRESS", "Address"),
    ("PORTS", "Ports"),
];

/// List the nodes of all labs
#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    format: FormatFlags,
    /// Only show lab names
    #[arg(short, long)]
    quiet: bool,
    /// Limit to this lab
    #[arg(value_name = "LAB")]
    lab: Option<String>,
}

impl List {
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        let format = self.format.parse()?;
        let labs = store.list()?;
        let labs: Vec<&LabRecord> = match &self.lab {
            Some(name) => vec![target::find_lab(&labs, Some(name.trim_end_matches('/')))?],
            None => labs.iter().collect(),
        };
        if self.quiet {
            labs.iter().for_each(|lab| out::line(lab.name.as_str()));
            return Ok(OK);
        }
        let mut rows = Vec::new();
        for lab in labs {
            let nodes = NodeRuntime::open(lab, &store.lab_dirs(&lab.name))?;
            for node in &lab.nodes {
                rows.push(row(lab, node, nodes.power_state(node).await?.name()));
            }
        }
        format.print(COLUMNS, &rows)?;
        Ok(OK)
    }
}

fn row(lab: &LabRecord, node: &Node, power: &str) -> Row {
    let address = node.address().map(|address| address.to_string());
    Row::default()
        .with("Lab", lab.name.as_str())
        .with("Node", node.name.as_str())
        .with("Role", node.role.name())
        .with("Status", status(lab, node, power))
        .with("Address", address.unwrap_or_default())
        .with("Ports", ports(node))
}

/// For example, `running, partitioned from n3, n4`.
fn status(lab: &LabRecord, node: &Node, power: &str) -> String {
    let partitioned: BTreeSet<&str> = lab
        .partitions
        .iter()
        .filter_map(|(from, to)| match node.name {
            _ if *from == node.name => Some(to.as_str()),
            _ if *to == node.name => Some(from.as_str()),
            _ => None,
        })
        .collect();
    match partitioned.is_empty() {
        true => power.to_owned(),
        false => {
            let partitioned: Vec<&str> = partitioned.into_iter().collect();
            format!("{power}, partitioned from {}", partitioned.join(", "))
        }
    }
}

/// Formats published ports as `orc ps` does.
fn ports(node: &Node) -> String {
    let ports = node.sandbox.iter().flat_map(|placement| &placement.ports);
    let mappings: Vec<String> = ports
        .map(|port| {
            let (ip, host_port) = (port.host_ip, port.host_port);
            format!(
                "{ip}:{host_port}->{}/{}",
                port.container_port, port.protocol
            )
        })
        .collect();
    mappings.join(", ")
}
