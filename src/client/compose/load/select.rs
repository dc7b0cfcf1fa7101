//! Selects the enabled services from the active profiles and the names on the command line.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result, spelling};

use crate::yaml::node::{Map, Node};

/// The services of a tree, split into enabled and disabled.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    pub(crate) enabled: BTreeSet<String>,
    pub(crate) disabled: BTreeSet<String>,
    /// The named services and their dependencies, or all enabled services if none was named.
    pub(crate) selected: BTreeSet<String>,
}

/// `profiles` come from flags or `COMPOSE_PROFILES`, `names` from the command line. Naming a service
/// activates its profiles.
pub(crate) fn select(services: &Map, profiles: &[String], names: &[String]) -> Result<Selection> {
    let mut active: BTreeSet<&str> = profiles.iter().map(String::as_str).collect();
    for name in names {
        let Some(service) = services.get(name) else {
            let hint = match spelling::nearest(name, services.keys().map(String::as_str)) {
                Some(suggestion) => format!(": did you mean `{suggestion}`?"),
                None => String::new(),
            };
            return Err(Error::not_found(format!("no such service: {name}{hint}")));
        };
        if !is_enabled(service, &active) {
            active.extend(profiles_of(service));
        }
    }
    let mut selection = Selection::default();
    for (name, entry) in services.iter() {
        let set = match is_enabled(&entry.node, &active) {
            true => &mut selection.enabled,
            false => &mut selection.disabled,
        };
        set.insert(name.clone());
    }
    selection.selected = match names {
        [] => selection.enabled.clone(),
        names => with_dependencies(services, names, &selection.enabled),
    };
    Ok(selection)
}

fn profiles_of(service: &Node) -> impl Iterator<Item = &str> {
    let profiles = service.get("profiles").and_then(Node::list);
    profiles.unwrap_or_default().iter().filter_map(Node::text)
}

fn is_enabled(service: &Node, active: &BTreeSet<&str>) -> bool {
    let mut profiles = profiles_of(service).peekable();
    profiles.peek().is_none()
        || active.contains("*")
        || profiles.any(|profile| active.contains(profile))
}

/// Returns `names` and their enabled transitive dependencies.
fn with_dependencies(
    services: &Map,
    names: &[String],
    enabled: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut selected: BTreeSet<String> = names.iter().cloned().collect();
    let mut queue: Vec<String> = names.to_vec();
    while let Some(name) = queue.pop() {
        for other in dependencies(services, &name).keys() {
            if enabled.contains(other) && selected.insert(other.clone()) {
                queue.push(other.clone());
            }
        }
    }
    selected
}

/// Returns the `depends_on` entries of a service.
pub(crate) fn dependencies<'a>(services: &'a Map, name: &str) -> BTreeMap<String, &'a Node> {
    services
        .get(name)
        .and_then(|service| service.get("depends_on")?.map())
        .map(|map| {
            map.iter()
                .map(|(key, entry)| (key.clone(), &entry.node))
                .collect()
        })
        .unwrap_or_default()
}
