//! The nodes and edges of a project's graph, independent of layout and output format.

use std::collections::BTreeMap;

use crate::model::Project;
use crate::model::service::{Condition, Port, Service};

/// Maximum number of ports listed in one node.
const MAX_PORTS: usize = 4;

/// The graph of a project. Nodes of each kind are sorted by name.
pub(crate) struct Graph {
    pub(crate) project: String,
    /// Services first, then networks, then volumes.
    pub(crate) nodes: Vec<Node>,
    pub(crate) edges: Vec<Edge>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeKind {
    Service,
    Network,
    Volume,
}

pub(crate) struct Node {
    pub(crate) kind: NodeKind,
    pub(crate) name: String,
    /// Extra label lines: image, replica count and ports, or `external`.
    pub(crate) details: Vec<String>,
}

/// A directed edge between two node indices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Edge {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) kind: EdgeKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EdgeKind {
    /// A `depends_on` entry, with the short name of its condition.
    DependsOn {
        condition: &'static str,
        required: bool,
    },
    /// The service is attached to the network.
    Network,
    /// The service mounts the volume at `target`.
    Mount { target: String },
}

impl Graph {
    /// Builds the graph of the enabled services.
    pub(crate) fn from_project(project: &Project) -> Self {
        let mut graph = Self {
            project: project.name.clone(),
            nodes: Vec::new(),
            edges: Vec::new(),
        };
        let mut services = BTreeMap::new();
        for (name, service) in &project.services {
            let details = service_details(project, service);
            services.insert(
                name.as_str(),
                graph.add_node(NodeKind::Service, name, details),
            );
        }
        let mut networks = BTreeMap::new();
        for (name, network) in &project.networks {
            if project
                .services
                .values()
                .any(|service| service.networks.contains_key(name))
            {
                let details = external_details(network.external);
                networks.insert(
                    name.as_str(),
                    graph.add_node(NodeKind::Network, name, details),
                );
            }
        }
        let mut volumes = BTreeMap::new();
        for (name, volume) in &project.volumes {
            if project
                .services
                .values()
                .any(|service| mounts_volume(service, name))
            {
                let details = external_details(volume.external);
                volumes.insert(
                    name.as_str(),
                    graph.add_node(NodeKind::Volume, name, details),
                );
            }
        }
        for (name, service) in &project.services {
            let from = services[name.as_str()];
            for (other, dependency) in &service.depends_on {
                if let Some(to) = services.get(other.as_str()) {
                    let kind = EdgeKind::DependsOn {
                        condition: condition_label(dependency.condition),
                        required: dependency.required,
                    };
                    graph.add_edge(from, *to, kind);
                }
            }
            for network in service.networks.keys() {
                if let Some(to) = networks.get(network.as_str()) {
                    graph.add_edge(from, *to, EdgeKind::Network);
                }
            }
            for mount in &service.volumes {
                let volume = mount.source.as_deref().filter(|_| mount.kind == "volume");
                if let Some(to) = volume.and_then(|volume| volumes.get(volume)) {
                    let target = mount.target.clone();
                    graph.add_edge(from, *to, EdgeKind::Mount { target });
                }
            }
        }
        graph
    }

    fn add_node(&mut self, kind: NodeKind, name: &str, details: Vec<String>) -> usize {
        self.nodes.push(Node {
            kind,
            name: name.to_owned(),
            details,
        });
        self.nodes.len() - 1
    }

    fn add_edge(&mut self, from: usize, to: usize, kind: EdgeKind) {
        self.edges.push(Edge { from, to, kind });
    }

    /// Returns the nodes of one kind with their indices.
    pub(crate) fn of_kind(&self, kind: NodeKind) -> impl Iterator<Item = (usize, &Node)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter(move |(_, node)| node.kind == kind)
    }
}

impl EdgeKind {
    /// The edge label. Empty for networks.
    pub(crate) fn label(&self) -> String {
        match self {
            Self::DependsOn {
                condition,
                required: true,
            } => (*condition).to_owned(),
            Self::DependsOn { condition, .. } => format!("{condition}, optional"),
            Self::Network => String::new(),
            Self::Mount { target } => target.clone(),
        }
    }
}

fn condition_label(condition: Condition) -> &'static str {
    match condition {
        Condition::ServiceStarted => "started",
        Condition::ServiceHealthy => "healthy",
        Condition::ServiceCompletedSuccessfully => "completed",
    }
}

fn external_details(external: bool) -> Vec<String> {
    match external {
        true => vec!["external".to_owned()],
        false => Vec::new(),
    }
}

fn mounts_volume(service: &Service, volume: &str) -> bool {
    let mut mounts = service.volumes.iter();
    mounts.any(|mount| mount.kind == "volume" && mount.source.as_deref() == Some(volume))
}

fn service_details(project: &Project, service: &Service) -> Vec<String> {
    let image = service.image_name(&project.name);
    let image = match (service.build.is_some(), service.replicas()) {
        (false, 1) => image,
        (true, 1) => format!("{image} (built)"),
        (false, count) => format!("{image} ×{count}"),
        (true, count) => format!("{image} (built) ×{count}"),
    };
    let mut ports: Vec<String> = service
        .ports
        .iter()
        .take(MAX_PORTS)
        .map(format_port)
        .collect();
    if service.ports.len() > MAX_PORTS {
        ports.push(format!("and {} more", service.ports.len() - MAX_PORTS));
    }
    match ports.is_empty() {
        true => vec![image],
        false => vec![image, ports.join(", ")],
    }
}

fn format_port(port: &Port) -> String {
    let address = match port.host_ip.as_deref() {
        None | Some("") => String::new(),
        Some(ip) if ip.contains(':') => format!("[{ip}]:"),
        Some(ip) => format!("{ip}:"),
    };
    let published = port.published.as_deref().filter(|port| !port.is_empty());
    let protocol = port.protocol.as_deref().unwrap_or("tcp");
    format!(
        "{address}{}->{}/{protocol}",
        published.unwrap_or("*"),
        port.target
    )
}
