//! The filters of the lists of nodes, services, tasks, secrets and configs. The server and orc's CLI share them.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_host::label::{Label, has_labels};
use orc_host::swarm::{self, Node, Service, Source, Task, TaskState};

use crate::convert::cluster::role;
use crate::convert::filter::{Filters, check_values, matches_any};
use crate::convert::unsupported::printable;

const TASK_STATES: [&str; 14] = [
    "new",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
    "complete",
    "shutdown",
    "failed",
    "rejected",
    "remove",
    "orphaned",
];

/// In Swarm, `label=KEY=` matches any value.
fn take_labels(filters: &mut Filters, key: &str) -> Vec<Label> {
    let labels = filters.take_labels(key).into_iter();
    labels
        .map(|(key, value)| (key, value.filter(|value| !value.is_empty())))
        .collect()
}

/// Takes the values of an enumeration, in any case. An empty one is ignored.
fn take_choices(filters: &mut Filters, key: &str, allowed: &[&str]) -> Result<Vec<String>> {
    let values = filters
        .take(key)
        .into_iter()
        .filter(|value| !value.is_empty());
    let values = Vec::from_iter(values.map(|value| value.to_ascii_lowercase()));
    check_values(key, &values, allowed).map(|()| values)
}

fn selects_containers(filters: &mut Filters) -> bool {
    matches_any(&filters.take("runtime"), |runtime| runtime == "container")
}

fn has_prefix(text: &str, prefixes: &[String]) -> bool {
    matches_any(prefixes, |prefix| text.starts_with(prefix))
}

/// Keeps the nodes that match. `label` selects by engine labels, of which orc has none.
pub fn retain_nodes(nodes: &mut Vec<Node>, mut filters: Filters) -> Result<()> {
    let (ids, names) = (filters.take("id"), filters.take("name"));
    let labels = take_labels(&mut filters, "node.label");
    let roles = take_choices(&mut filters, "role", &["manager", "worker"])?;
    let memberships = take_choices(&mut filters, "membership", &["accepted", "pending"])?;
    let can_match =
        filters.take("label").is_empty() && matches_any(&memberships, |value| value == "accepted");
    filters.finish()?;
    nodes.retain(|node| {
        can_match
            && has_prefix(&node.id, &ids)
            && has_prefix(&node.name, &names)
            && matches_any(&roles, |value| value == role(node.spec.is_manager))
            && has_labels(&node.spec.labels, &labels)
    });
    Ok(())
}

/// Keeps the services that match.
pub fn retain_services(services: &mut Vec<Service>, mut filters: Filters) -> Result<()> {
    let (ids, names, modes) = (
        filters.take("id"),
        filters.take("name"),
        filters.take("mode"),
    );
    let labels = take_labels(&mut filters, "label");
    let can_match = selects_containers(&mut filters);
    filters.finish()?;
    services.retain(|Service { id, spec, .. }| {
        can_match
            && has_prefix(id, &ids)
            && has_prefix(&spec.name, &names)
            && matches_any(&modes, |mode| mode == spec.mode.as_str())
            && has_labels(&spec.labels, &labels)
    });
    Ok(())
}

/// Keeps the secrets or configs that match. Here, all names and IDs are alternatives, and names ignore case.
pub fn retain_sources(sources: &mut Vec<Source>, mut filters: Filters) -> Result<()> {
    let (ids, prefixes, names) = (
        filters.take("id"),
        filters.take("name"),
        filters.take("names"),
    );
    let labels = take_labels(&mut filters, "label");
    filters.finish()?;
    let selects_all = ids.is_empty() && prefixes.is_empty() && names.is_empty();
    sources.retain(|source| {
        let name = source.spec.name.to_lowercase();
        let is_named = ids.iter().any(|id| source.id.starts_with(id))
            || prefixes
                .iter()
                .any(|prefix| name.starts_with(&prefix.to_lowercase()))
            || names.iter().any(|other| other.to_lowercase() == name);
        (selects_all || is_named) && has_labels(&source.spec.labels, &labels)
    });
    Ok(())
}

/// The filters of a task list.
#[derive(Debug)]
pub struct TaskFilter {
    ids: Vec<String>,
    names: Vec<String>,
    states: Vec<String>,
    current: Option<bool>,
    services: Vec<String>,
    nodes: Vec<String>,
    /// Matched against the labels of the task's service.
    labels: Vec<Label>,
    can_match: bool,
}

impl TaskFilter {
    /// Rejects unknown keys and states.
    pub fn parse(mut filters: Filters) -> Result<Self> {
        let filter = Self {
            ids: filters.take("id"),
            names: filters.take("name"),
            states: take_choices(&mut filters, "desired-state", &TASK_STATES)?,
            current: filters.take_flag("_up-to-date")?,
            services: filters.take("service"),
            nodes: filters.take("node"),
            labels: take_labels(&mut filters, "label"),
            can_match: selects_containers(&mut filters),
        };
        filters.finish().map(|()| filter)
    }

    /// Whether [`Self::retain`] reads its `services`.
    pub fn needs_services(&self) -> bool {
        !(self.labels.is_empty() && self.names.is_empty() && self.services.is_empty())
    }

    /// Whether [`Self::retain`] reads its `nodes`.
    pub fn needs_nodes(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Keeps the tasks that match. Fails if the filter names a service or node that does not exist.
    pub fn retain(
        &self,
        tasks: &mut Vec<Task>,
        services: &[Service],
        nodes: &[Node],
    ) -> Result<()> {
        let service_ids = resolve("service", &self.services, services, |service| {
            (&service.id, &service.spec.name)
        })?;
        let node_ids = resolve("node", &self.nodes, nodes, |node| (&node.id, &node.name))?;
        let no_labels = BTreeMap::new();
        tasks.retain(|task| {
            let service = services.iter().find(|service| service.id == task.service);
            let (name, labels) = service.map_or(("", &no_labels), |service| {
                (&service.spec.name, &service.spec.labels)
            });
            let name = match task.slot {
                0 => format!("{name}.{}.{}", task.node, task.id),
                slot => format!("{name}.{slot}.{}", task.id),
            };
            let state = match task.desired {
                TaskState::Complete => "complete",
                _ => task.desired_state_filter(),
            };
            self.can_match
                && has_prefix(&task.id, &self.ids)
                && (has_prefix(&name, &self.names) || has_prefix(&task.name, &self.names))
                && matches_any(&self.states, |value| value == state)
                && self
                    .current
                    .is_none_or(|current| current == task.is_current)
                && matches_any(&service_ids, |id| id == task.service)
                && matches_any(&node_ids, |id| id == task.node)
                && has_labels(labels, &self.labels)
        });
        Ok(())
    }
}

/// The IDs of the objects that `names` refer to.
fn resolve<T>(
    kind: &str,
    names: &[String],
    objects: &[T],
    id_and_name: fn(&T) -> (&str, &str),
) -> Result<Vec<String>> {
    let id = |name: &String| match swarm::find(objects, name, id_and_name) {
        Some(found) => Ok(id_and_name(found).0.to_owned()),
        None => Err(Error::not_found(format!(
            "{kind} {} not found",
            printable(name)
        ))),
    };
    names.iter().map(id).collect()
}
