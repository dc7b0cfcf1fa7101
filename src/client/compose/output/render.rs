//! Renders a project losslessly, so that it can be loaded again. `config.rs` renders Compose's own format.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use serde::Serialize;
use serde_json::Value as Json;

use crate::model::Project;
use crate::yaml::node::{Map, Node, Value};

/// The output formats of `config`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    #[default]
    Yaml,
    Json,
}

/// Renders the project in long syntax; loading the result gives the same project. A non-empty `services`
/// limits the output to those services and their dependencies. `all_resources` keeps unused networks,
/// volumes, secrets and configs.
pub fn render(
    project: &Project,
    format: Format,
    services: &[String],
    all_resources: bool,
) -> Result<String> {
    let names = project.with_dependencies(&project.select(services)?);
    let tree = selected(project, &names, all_resources);
    let mut document = json(&tree);
    if project.interpolated {
        escape_dollars(&mut document);
    }
    match format {
        Format::Json => {
            let text = serde_json::to_string_pretty(&document)?;
            Ok(text + "\n")
        }
        Format::Yaml => self::document(&document),
    }
}

/// A part of the project in long syntax, including disabled services; null if it is absent.
pub fn value(project: &Project, path: &[&str]) -> Json {
    project.tree.at(path).map_or(Json::Null, json)
}

/// Formats the result of [`value`] as a Compose file that interpolation leaves unchanged.
pub fn literal_document(mut value: Json) -> Result<String> {
    escape_dollars(&mut value);
    document(&value)
}

/// Formats any document as YAML in docker compose's style.
pub fn document(document: &Json) -> Result<String> {
    yaml(document, 2)
}

/// Lists are indented, and no line is folded.
pub(crate) fn yaml(value: &impl Serialize, indent: usize) -> Result<String> {
    let layout = serde_saphyr::ser_options! {
        compact_list_indent: false,
        indent_step: indent,
        folded_wrap_chars: usize::MAX / 2,
    };
    serde_saphyr::to_string_with_options(value, layout)
        .map_err(|error| Error::internal(format!("serialize the project as YAML: {error}")))
}

/// Returns the tree reduced to the given services and the resources they use.
pub(crate) fn selected(project: &Project, names: &BTreeSet<String>, all_resources: bool) -> Node {
    let mut tree = project.tree.clone();
    let Some(top) = tree.map_mut() else {
        return tree;
    };
    if let Some(services) = top.get_mut("services").and_then(Node::map_mut) {
        services.retain(|name, _| names.contains(name));
    }
    if !all_resources {
        let used = used_resources(top);
        for (section, used) in &used {
            let is_empty = match top.get_mut(section).and_then(Node::map_mut) {
                Some(resources) => {
                    resources.retain(|name, _| used.contains(name));
                    resources.is_empty()
                }
                None => false,
            };
            if is_empty {
                top.remove(section);
            }
        }
    }
    tree
}

/// Returns the keys that the services reference, by section.
fn used_resources(top: &Map) -> Vec<(&'static str, BTreeSet<String>)> {
    let services: Vec<&Node> = top
        .get("services")
        .and_then(Node::map)
        .into_iter()
        .flat_map(Map::iter)
        .map(|(_, entry)| &entry.node)
        .collect();
    let keys = |section: &str| -> BTreeSet<String> {
        services
            .iter()
            .filter_map(|service| service.get(section)?.map())
            .flat_map(|map| map.keys().cloned())
            .collect()
    };
    let sources = |paths: &[&[&str]]| -> BTreeSet<String> {
        services
            .iter()
            .flat_map(|service| paths.iter().filter_map(|path| service.at(path)?.list()))
            .flatten()
            .filter_map(|item| Some(item.get("source")?.text()?.to_owned()))
            .collect()
    };
    vec![
        ("networks", keys("networks")),
        ("models", keys("models")),
        ("volumes", sources(&[&["volumes"]])),
        ("configs", sources(&[&["configs"]])),
        ("secrets", sources(&[&["secrets"], &["build", "secrets"]])),
    ]
}

/// Converts a tree to JSON, dropping the spans.
pub(crate) fn json(node: &Node) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Bool(value) => Json::Bool(*value),
        Value::Int(value) => match (i64::try_from(*value), u64::try_from(*value)) {
            (Ok(value), _) => value.into(),
            (_, Ok(value)) => value.into(),
            _ => Json::String(value.to_string()),
        },
        Value::Float(value) => serde_json::Number::from_f64(*value)
            .map_or_else(|| Json::String(value.to_string()), Json::Number),
        Value::Text(text) => Json::String(text.clone()),
        Value::List(items) => items.iter().map(json).collect(),
        Value::Map(map) => map
            .iter()
            .map(|(key, entry)| (key.clone(), json(&entry.node)))
            .collect::<serde_json::Map<_, _>>()
            .into(),
    }
}

pub(super) fn escape_dollars(value: &mut Json) {
    match value {
        Json::String(text) if text.contains('$') => *text = text.replace('$', "$$"),
        Json::Array(items) => items.iter_mut().for_each(escape_dollars),
        Json::Object(map) => map.values_mut().for_each(escape_dollars),
        _ => {}
    }
}
