//! Table rows for services and tasks, matching `docker service ls` and `docker service ps`.
//!
//! These functions are pure: the current time is a parameter.

use std::collections::BTreeMap;

use orc_base::Time;
use orc_host::swarm::{Node, Service, ServiceMode, ServicePort, Task};

use crate::format::{Column, Row};
use crate::table::truncate;
use crate::views::describe::{ago, short_id};

/// Default columns of `service ls`.
pub const SERVICE_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("MODE", "Mode"),
    ("REPLICAS", "Replicas"),
    ("IMAGE", "Image"),
    ("PORTS", "Ports"),
];

/// Default columns of `service ps` and `node ps`.
pub const TASK_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("IMAGE", "Image"),
    ("NODE", "Node"),
    ("DESIRED STATE", "DesiredState"),
    ("CURRENT STATE", "CurrentState"),
    ("ERROR", "Error"),
    ("PORTS", "Ports"),
];

/// Errors are truncated to this many characters.
const MAX_ERROR_CHARS: usize = 30;

/// Returns one row of `service ls`.
pub fn service(service: &Service) -> Row {
    let spec = &service.spec;
    // Host-mode ports are shown on the tasks, not on the service.
    let deployed = &spec.task.container.image;
    let stack_image = spec
        .labels
        .get(orc_host::swarm::STACK_IMAGE)
        .filter(|_| deployed.starts_with("sha256:"));
    let ingress_ports = service.ports.iter().filter(|port| !port.on_host);
    Row::default()
        .with("ID", short_id(&service.id))
        .with("Image", image(stack_image.unwrap_or(deployed)))
        .with("Mode", spec.mode.as_str().replace('-', " "))
        .with("Name", spec.name.clone())
        .with("Ports", ports(ingress_ports))
        .with("Replicas", replicas(service))
}

fn replicas(service: &Service) -> String {
    let (running, desired) = (service.running, service.desired);
    let counts = format!("{running}/{desired}");
    match (service.spec.mode, service.spec.task.max_per_node) {
        (ServiceMode::ReplicatedJob { completions, .. }, _) => {
            format!("{counts} ({}/{completions} completed)", service.completed)
        }
        (ServiceMode::GlobalJob, _) => {
            let total = service.completed + desired;
            format!("{counts} ({}/{total} completed)", service.completed)
        }
        (_, 0) => counts,
        (_, max_per_node) => format!("{counts} (max {max_per_node} per node)"),
    }
}

/// Formats an image reference, omitting the digest if there is a tag.
fn image(reference: &str) -> String {
    match reference.split_once('@') {
        Some((name, _))
            if name
                .rsplit('/')
                .next()
                .is_some_and(|last| last.contains(':')) =>
        {
            name.to_owned()
        }
        None if reference.starts_with("sha256:") => {
            short_id(reference.trim_start_matches("sha256:")).into()
        }
        _ => reference.to_owned(),
    }
}

/// Formats ports as `*:8080->80/tcp`, or `127.0.0.1:8080->80/tcp` if reachable only from the nodes
/// themselves.
fn ports<'a>(ports: impl IntoIterator<Item = &'a ServicePort>) -> String {
    let port = |port: &ServicePort| {
        let published = port.published?;
        let address = port.address().map_or_else(
            || format!("*:{published}"),
            |ip| std::net::SocketAddr::new(ip, published).to_string(),
        );
        let (target, protocol) = (port.target, port.protocol);
        Some(format!("{address}->{target}/{protocol}"))
    };
    let ports = ports.into_iter().filter_map(port);
    ports.collect::<Vec<_>>().join(", ")
}

/// Resolves service and node IDs to names. Unknown IDs are shown as they are.
pub struct Names {
    services: BTreeMap<String, String>,
    nodes: BTreeMap<String, String>,
}

impl Names {
    pub fn new(services: &[Service], nodes: &[Node]) -> Self {
        let service = |service: &Service| (service.id.clone(), service.spec.name.clone());
        let node = |node: &Node| (node.id.clone(), node.name.clone());
        Self {
            services: services.iter().map(service).collect(),
            nodes: nodes.iter().map(node).collect(),
        }
    }

    /// Shows IDs instead of names.
    pub fn unresolved() -> Self {
        Self::new(&[], &[])
    }

    pub fn service<'a>(&'a self, id: &'a str) -> &'a str {
        self.services.get(id).map_or(id, String::as_str)
    }

    pub fn node<'a>(&'a self, id: &'a str) -> &'a str {
        self.nodes.get(id).map_or(id, String::as_str)
    }

    /// Returns `SERVICE.SLOT`, or `SERVICE.NODE_ID` for a task without a slot.
    pub fn task(&self, task: &Task) -> String {
        let service = self.service(&task.service);
        match task.slot {
            0 => format!("{service}.{}", task.node),
            slot => format!("{service}.{slot}"),
        }
    }
}

/// Returns the rows of `service ps`, sorted by name and then newest first. Older tasks of the same name are
/// prefixed with `\_`.
pub fn tasks(tasks: &[Task], names: &Names, now: Time, no_trunc: bool) -> Vec<Row> {
    let mut sorted: Vec<(String, &Task)> =
        tasks.iter().map(|task| (names.task(task), task)).collect();
    sorted.sort_by(|(first_name, first), (second_name, second)| {
        let service = |name: &str| name.rsplit_once('.').map(|(service, _)| service.to_owned());
        let by_slot =
            (service(first_name).cmp(&service(second_name))).then(first.slot.cmp(&second.slot));
        let newest = second.created.cmp(&first.created);
        by_slot.then(first_name.cmp(second_name)).then(newest)
    });
    let mut last = String::new();
    let mut rows = Vec::new();
    for (name, task) in sorted {
        let shown = match name == last {
            true => format!(" \\_ {name}"),
            false => name.clone(),
        };
        rows.push(row(task, shown, names, now, no_trunc));
        last = name;
    }
    rows
}

fn row(task: &Task, name: String, names: &Names, now: Time, no_trunc: bool) -> Row {
    let error = match task.error.as_str() {
        "" => String::new(),
        error if no_trunc => format!("\"{error}\""),
        error => format!("\"{}\"", truncate(error, MAX_ERROR_CHARS)),
    };
    let id = if no_trunc {
        &task.id
    } else {
        short_id(&task.id)
    };
    Row::default()
        .with(
            "CurrentState",
            format!(
                "{} {}",
                capitalize(task.state.as_str()),
                ago(task.since, now).to_lowercase()
            ),
        )
        .with("DesiredState", capitalize(task.desired.as_str()))
        .with("Error", error)
        .with("ID", id)
        .with("Image", image(&task.spec.container.image))
        .with("Name", name)
        .with("Node", names.node(&task.node))
        .with("Ports", ports(&task.ports))
}

/// Docker capitalizes task states.
pub(crate) fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}
