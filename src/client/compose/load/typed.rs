//! Deserializes the normalized tree into the typed [`Project`].

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use serde::de::DeserializeOwned;

use crate::model::Project;
use crate::model::provider::Model;
use crate::model::resources::{FileSource, Network, Volume};
use crate::model::service::Service;
use crate::output::render::json;
use crate::state::config_hash;
use crate::yaml::node::{Map, Node};

/// The tree must be normalized and valid. With `lenient`, an entry that fails to deserialize gets its default
/// value. This allows printing a tree that has uninterpolated variables in place of numbers.
pub(crate) fn project(tree: &Node, disabled: &BTreeSet<String>, lenient: bool) -> Result<Project> {
    let mut project = Project {
        networks: deserialize_section::<Network>(tree, "networks", lenient)?,
        volumes: deserialize_section::<Volume>(tree, "volumes", lenient)?,
        secrets: deserialize_section::<FileSource>(tree, "secrets", lenient)?,
        configs: deserialize_section::<FileSource>(tree, "configs", lenient)?,
        models: deserialize_section::<Model>(tree, "models", lenient)?,
        ..Project::default()
    };
    for (name, node) in children(tree, "networks") {
        if let Some(network) = project.networks.get_mut(name) {
            (network.hash, network.legacy_hash) = config_hash::network_hashes(node);
        }
    }
    for (name, node) in children(tree, "volumes") {
        if let Some(volume) = project.volumes.get_mut(name) {
            (volume.hash, volume.legacy_hash) = config_hash::volume_hashes(node);
        }
    }
    for (name, node) in children(tree, "services") {
        let mut service: Service = deserialize(node, "services", name, lenient)?;
        service.name.clone_from(name);
        match disabled.contains(name) {
            true => project.disabled.insert(name.clone(), service),
            false => project.services.insert(name.clone(), service),
        };
    }
    Ok(project)
}

fn children<'a>(tree: &'a Node, section: &str) -> impl Iterator<Item = (&'a String, &'a Node)> {
    let map = tree.get(section).and_then(Node::map);
    map.into_iter()
        .flat_map(Map::iter)
        .map(|(name, entry)| (name, &entry.node))
}

fn deserialize_section<T: DeserializeOwned + Default>(
    tree: &Node,
    section: &str,
    lenient: bool,
) -> Result<BTreeMap<String, T>> {
    children(tree, section)
        .map(|(name, node)| Ok((name.clone(), deserialize(node, section, name, lenient)?)))
        .collect()
}

fn deserialize<T: DeserializeOwned + Default>(
    node: &Node,
    section: &str,
    name: &str,
    lenient: bool,
) -> Result<T> {
    match serde_json::from_value(json(node)) {
        Err(_) if lenient => Ok(T::default()),
        result => result
            .map_err(|error| Error::invalid(format!("{}: {section}.{name}: {error}", node.span))),
    }
}
