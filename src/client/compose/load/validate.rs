//! Validates relationships between values: references, mutually exclusive keys and dependency cycles.
//!
//! Works on the normalized tree, so that every error has a location. Problems are recorded as diagnostics;
//! `Err` is returned only if loading must stop.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Result, spelling};

use crate::load::diagnostics::Diagnostics;
use crate::load::select::{Selection, dependencies};
use crate::yaml::node::{FieldPath, Map, Node, Span, Value};

/// Service keys, each with the path of its equivalent under `deploy`.
const DEPLOY_EQUIVALENTS: [(&str, &[&str]); 5] = [
    ("mem_limit", &["resources", "limits", "memory"]),
    ("mem_reservation", &["resources", "reservations", "memory"]),
    ("cpus", &["resources", "limits", "cpus"]),
    ("pids_limit", &["resources", "limits", "pids"]),
    ("scale", &["replicas"]),
];

/// Checks secret, config and volume definitions and device requests. Runs even with `--no-consistency`.
pub(crate) fn check_definitions(tree: &Node, diagnostics: &mut Diagnostics) -> Result<()> {
    for section in ["secrets", "configs"] {
        let resources = tree.get(section).and_then(Node::map);
        for (name, entry) in resources.into_iter().flat_map(Map::iter) {
            let section = FieldPath::ROOT.key(section);
            check_single_source(&entry.node, &section.key(name), diagnostics)?;
        }
    }
    let volumes = tree.get("volumes").and_then(Node::map);
    for (name, entry) in volumes.into_iter().flat_map(Map::iter) {
        let section = FieldPath::ROOT.key("volumes");
        check_external(&entry.node, &section.key(name), diagnostics)?;
    }
    let services = tree.get("services").and_then(Node::map);
    for (name, entry) in services.into_iter().flat_map(Map::iter) {
        let path = ["deploy", "resources", "reservations", "devices"];
        let requests = entry.node.at(&path).and_then(Node::list);
        for request in requests.unwrap_or_default() {
            if request
                .map()
                .is_some_and(|map| !map.contains("capabilities"))
            {
                let key = format!("services.{name}.{}", path.join("."));
                let text = "missing property 'capabilities': add `capabilities: [gpu]` for a GPU";
                diagnostics.report(&FieldPath::ROOT.key(&key), &request.span, text)?;
            }
        }
    }
    Ok(())
}

/// A secret or config must have exactly one source.
fn check_single_source(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let given: Vec<&str> = ["file", "environment", "content"]
        .into_iter()
        .filter(|key| node.get(key).is_some())
        .collect();
    let is_external = is_true(node.get("external")) || node.get("driver").is_some();
    let text = match given[..] {
        [] if is_external => return Ok(()),
        [] => "one of file|environment|content|external must be set".to_owned(),
        [_] => return Ok(()),
        _ => format!("{} attributes are mutually exclusive", given.join("|")),
    };
    diagnostics.report(field_path, &node.span, text)
}

/// An external volume accepts no attributes other than its name.
fn check_external(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    if !is_true(node.get("external")) {
        return Ok(());
    }
    let map = node.map();
    for (key, entry) in map.into_iter().flat_map(Map::iter) {
        let allowed = matches!(key.as_str(), "name" | "external") || key.starts_with("x-");
        if !allowed {
            let text = format!("conflicting parameters \"external\" and \"{key}\" specified");
            diagnostics.report(field_path, &entry.key, text)?;
        }
    }
    Ok(())
}

/// Checks each enabled service and its references to other services and resources. With `lenient`, names that
/// contain `$` are skipped because they were not interpolated.
pub(crate) fn check_consistency(
    tree: &Node,
    selection: &Selection,
    lenient: bool,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let empty = Map::default();
    let services = tree.get("services").and_then(Node::map).unwrap_or(&empty);
    let scope = Scope {
        tree,
        services,
        selection,
        lenient,
        sections: &SECTIONS,
    };
    let section = FieldPath::ROOT.key("services");
    for name in &selection.enabled {
        if let Some(node) = services.get(name) {
            let field_path = section.key(name);
            check_service(&scope, name, node, &field_path, diagnostics)?;
        }
    }
    check_cycles(services, &selection.enabled, diagnostics)
}

/// The definitions that a service's references are checked against.
struct Scope<'a> {
    tree: &'a Node,
    services: &'a Map,
    selection: &'a Selection,
    lenient: bool,
    /// Only references into these sections are checked.
    sections: &'a [&'static str],
}

/// The top-level sections, other than `services`, that a service can reference.
const SECTIONS: [&str; 5] = ["networks", "volumes", "secrets", "configs", "models"];

/// Returns the sections that are still well-formed in a tree that has errors.
pub(crate) fn well_formed_sections(tree: &Node) -> Vec<&'static str> {
    let is_map = |section: &&str| tree.get(section).is_some_and(|node| node.map().is_some());
    SECTIONS.into_iter().filter(is_map).collect()
}

/// Checks only references: to other services, and to resources in `sections`.
pub(crate) fn check_references(
    tree: &Node,
    selection: &Selection,
    lenient: bool,
    sections: &[&'static str],
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let empty = Map::default();
    let services = tree.get("services").and_then(Node::map).unwrap_or(&empty);
    let scope = Scope {
        tree,
        services,
        selection,
        lenient,
        sections,
    };
    let section = FieldPath::ROOT.key("services");
    for name in &selection.enabled {
        if let Some(node) = services.get(name) {
            let field_path = section.key(name);
            check_declared_resources(&scope, name, node, &field_path, diagnostics)?;
            check_dependencies(&scope, name, node, &field_path, diagnostics)?;
        }
    }
    Ok(())
}

fn check_service(
    scope: &Scope<'_>,
    name: &str,
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let entry = scope.services.entry(name);
    let span = entry.map_or(&node.span, |entry| &entry.key);
    let has = |key: &str| node.get(key).is_some();
    if !has("image") && !has("build") && !has("provider") {
        let text = format!("service \"{name}\" has neither an image nor a build context specified");
        diagnostics.report(field_path, span, text)?;
    }
    check_build(node, field_path, diagnostics)?;
    check_declared_resources(scope, name, node, field_path, diagnostics)?;
    check_dependencies(scope, name, node, field_path, diagnostics)?;
    check_deploy_equivalents(node, field_path, diagnostics)?;
    check_mount_targets(node, field_path, diagnostics)?;
    if let Some(networks) = node.get("networks").and_then(Node::map)
        && let Some(mode) = node.get("network_mode")
        && !networks.is_empty()
    {
        let text =
            format!("service {name} declares mutually exclusive `network_mode` and `networks`");
        diagnostics.report(field_path, &mode.span, text)?;
    }
    if let Some(container_name) = node.get("container_name")
        && replicas(node) > 1
    {
        let count = replicas(node);
        let text = format!(
            "can't set container_name and {count} replicas: container names must be unique"
        );
        diagnostics.report(
            &field_path.key("container_name"),
            &container_name.span,
            text,
        )?;
    }
    Ok(())
}

fn check_build(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let Some(build) = node.get("build") else {
        return Ok(());
    };
    let field_path = field_path.key("build");
    if let (Some(inline), Some(_)) = (build.get("dockerfile_inline"), build.get("dockerfile")) {
        let text = "declares mutually exclusive dockerfile and dockerfile_inline";
        diagnostics.report(&field_path, &inline.span, text)?;
    }
    let platforms = build
        .get("platforms")
        .and_then(Node::list)
        .unwrap_or_default();
    let platform = node.get("platform").and_then(Node::text);
    if let Some(platform) = platform
        && !platforms.is_empty()
        && !platforms.iter().any(|item| item.text() == Some(platform))
    {
        let text = format!("must include service platform {platform}");
        diagnostics.report(&field_path.key("platforms"), &build.span, text)?;
    }
    Ok(())
}

/// Checks that the networks, volumes, secrets, configs and models of a service are declared.
fn check_declared_resources(
    scope: &Scope<'_>,
    name: &str,
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let mut check = |kind: &str,
                     section: &str,
                     other: &str,
                     field_path: &FieldPath<'_>,
                     span: &Span| {
        let is_uninterpolated = scope.lenient && other.contains('$');
        let is_unreliable = !scope.sections.contains(&section);
        if is_uninterpolated || is_unreliable || scope.tree.at(&[section, other]).is_some() {
            return Ok(());
        }
        let declared = scope.tree.get(section).and_then(Node::map);
        let hint = suggestion(other, declared.into_iter().flat_map(Map::keys));
        let text = format!(
            "service \"{name}\" refers to undefined {kind} {other}: {hint}declare it at the top level"
        );
        diagnostics.report(field_path, span, text)
    };
    for (key, kind) in [("networks", "network"), ("models", "model")] {
        let map = node.get(key).and_then(Node::map);
        for (other, entry) in map.into_iter().flat_map(Map::iter) {
            check(kind, key, other, &field_path.key(key), &entry.key)?;
        }
    }
    for (key, kind) in [("secrets", "secret"), ("configs", "config")] {
        let field_path = field_path.key(key);
        let items = node.get(key).and_then(Node::list).unwrap_or_default();
        for (index, item) in items.iter().enumerate() {
            let other = text(item, "source");
            check(kind, key, other, &field_path.index(index), &item.span)?;
        }
    }
    let items = node.at(&["build", "secrets"]).and_then(Node::list);
    let build = field_path.key("build");
    for item in items.unwrap_or_default() {
        let other = text(item, "source");
        check("build secret", "secrets", other, &build, &item.span)?;
    }
    let items = node.get("volumes").and_then(Node::list).unwrap_or_default();
    let volumes = field_path.key("volumes");
    for (index, item) in items.iter().enumerate() {
        let source = text(item, "source");
        if text(item, "type") == "volume" && !source.is_empty() {
            let field_path = volumes.index(index);
            check("volume", "volumes", source, &field_path, &item.span)?;
        }
    }
    Ok(())
}

/// Returns the string under `key`, or an empty string.
fn text<'a>(node: &'a Node, key: &str) -> &'a str {
    node.get(key).and_then(Node::text).unwrap_or_default()
}

/// Returns a spelling suggestion to put in the middle of a message, or an empty string.
fn suggestion<'a>(word: &str, known: impl IntoIterator<Item = &'a String>) -> String {
    let known = known.into_iter().map(String::as_str);
    match spelling::nearest(word, known) {
        Some(hint) => format!("did you mean `{hint}`? Or "),
        None => String::new(),
    }
}

/// Checks that the dependencies of a service exist and are enabled.
fn check_dependencies(
    scope: &Scope<'_>,
    name: &str,
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let services = scope.services;
    let undefined = |other: &str| {
        let text = format!("service \"{name}\" depends on undefined service \"{other}\"");
        let known = services.keys().filter(|known| *known != name);
        match spelling::nearest(other, known.map(String::as_str)) {
            Some(hint) => format!("{text}: did you mean `{hint}`?"),
            None => text,
        }
    };
    let depends_on = field_path.key("depends_on");
    for (other, dependency) in dependencies(services, name) {
        let required = !matches!(
            dependency.get("required").map(|node| &node.value),
            Some(Value::Bool(false))
        );
        if !services.contains(&other) {
            diagnostics.report(&depends_on, &dependency.span, undefined(&other))?;
        } else if required && scope.selection.disabled.contains(&other) {
            let profiles: Vec<_> = services
                .get(&other)
                .and_then(|service| service.get("profiles")?.list())
                .unwrap_or_default()
                .iter()
                .filter_map(Node::text)
                .collect();
            let profiles = profiles.join(" ");
            let text = format!(
                "service \"{other}\" is required by \"{name}\" but is disabled. Can be enabled by profiles [{profiles}]"
            );
            diagnostics.report(&depends_on, &dependency.span, text)?;
        }
    }
    for key in ["network_mode", "ipc", "pid", "uts"] {
        if let Some(value) = node.get(key)
            && let Some(other) = value.text().and_then(|text| text.strip_prefix("service:"))
            && !services.contains(other)
            && !dependencies(services, name).contains_key(other)
        {
            diagnostics.report(&field_path.key(key), &value.span, undefined(other))?;
        }
    }
    Ok(())
}

/// A value set both on the service and under `deploy` must be the same.
fn check_deploy_equivalents(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let Some(deploy) = node.get("deploy") else {
        return Ok(());
    };
    for (key, path) in DEPLOY_EQUIVALENTS {
        let (Some(service_value), Some(deploy_value)) = (node.get(key), deploy.at(path)) else {
            continue;
        };
        if service_value.scalar() != deploy_value.scalar() {
            let path = path.join(".");
            let text = format!("can't set distinct values on '{key}' and 'deploy.{path}'");
            diagnostics.report(&field_path.key(key), &service_value.span, text)?;
        }
    }
    Ok(())
}

/// Checks that no target is mounted twice.
fn check_mount_targets(
    node: &Node,
    field_path: &FieldPath<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let mut taken: BTreeMap<String, &'static str> = BTreeMap::new();
    let volumes = node.get("volumes").and_then(Node::list).unwrap_or_default();
    for (index, item) in volumes.iter().enumerate() {
        let target = item.get("target").and_then(Node::text).unwrap_or_default();
        if target.is_empty() {
            let field_path = field_path.key("volumes");
            diagnostics.report(
                &field_path.index(index),
                &item.span,
                "missing a mount target",
            )?;
            continue;
        }
        taken.insert(target.trim_end_matches('/').to_owned(), "volumes");
    }
    let tmpfs = node.get("tmpfs").and_then(Node::list).unwrap_or_default();
    for (index, item) in tmpfs.iter().enumerate() {
        let target = item.text().unwrap_or_default();
        let target = target
            .split(':')
            .next()
            .unwrap_or_default()
            .trim_end_matches('/');
        if let Some(other) = taken.insert(target.to_owned(), "tmpfs") {
            let text = format!("target {target} is already mounted as {other}");
            diagnostics.report(&field_path.key("tmpfs").index(index), &item.span, text)?;
        }
    }
    let others = [("configs", "/"), ("secrets", "/run/secrets/")];
    for (key, directory) in others {
        let items = node.get(key).and_then(Node::list).unwrap_or_default();
        for (index, item) in items.iter().enumerate() {
            let named = item
                .get("target")
                .or(item.get("source"))
                .and_then(Node::text);
            let named = named.unwrap_or_default();
            let target = match named.starts_with('/') {
                true => named.to_owned(),
                false => format!("{directory}{named}"),
            };
            if let Some(other) = taken.insert(target.clone(), key) {
                let text = format!("target {target} is already mounted as {other}");
                diagnostics.report(&field_path.key(key).index(index), &item.span, text)?;
            }
        }
    }
    Ok(())
}

/// Fails if two of these services have the same `container_name`.
pub(crate) fn unique_container_names(tree: &Node, names: &BTreeSet<String>) -> Result<()> {
    let mut diagnostics = Diagnostics::default();
    let checked = check_container_names(tree, names, &mut diagnostics);
    diagnostics.into_result().and(checked)
}

/// Reports each `container_name` that is already used by an earlier service in `names`.
pub(crate) fn check_container_names(
    tree: &Node,
    names: &BTreeSet<String>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let mut taken: BTreeMap<&str, &str> = BTreeMap::new();
    for name in names {
        let node = tree.at(&["services", name, "container_name"]);
        let Some(node) = node.filter(|node| node.text() != Some("")) else {
            continue;
        };
        let container_name = node.text().unwrap_or_default();
        if let Some(other) = taken.insert(container_name, name) {
            let section = FieldPath::ROOT.key("services");
            let text = format!(
                "container name \"{container_name}\" is already in use by service \"{other}\""
            );
            let field_path = section.key(name);
            diagnostics.report(&field_path.key("container_name"), &node.span, text)?;
        }
    }
    Ok(())
}

/// Finds cycles by depth-first search. Only the first is reported, because the others often share its cause.
fn check_cycles(
    services: &Map,
    enabled: &BTreeSet<String>,
    diagnostics: &mut Diagnostics,
) -> Result<()> {
    let dependencies_of = |name: &str| -> Vec<String> {
        let names = dependencies(services, name).into_keys();
        names.rev().collect()
    };
    let mut visited = BTreeSet::new();
    let mut visiting = BTreeSet::new();
    for start in enabled {
        let mut path = vec![(start.clone(), dependencies_of(start))];
        visiting.insert(start.clone());
        while let Some((name, rest)) = path.last_mut() {
            let Some(next) = rest.pop() else {
                visiting.remove(name);
                visited.insert(name.clone());
                path.pop();
                continue;
            };
            if visiting.contains(&next) {
                let first = path.iter().position(|(name, _)| *name == next);
                let first = first.unwrap_or_default();
                let names = path[first..].iter().map(|(name, _)| name.as_str());
                let cycle: Vec<_> = names.chain([next.as_str()]).collect();
                let span = services.entry(&next).map(|entry| entry.key.clone());
                let section = FieldPath::ROOT.key("services");
                let field_path = section.key(&next);
                let text = format!("dependency cycle detected: {}", cycle.join(" -> "));
                return diagnostics.report(
                    &field_path.key("depends_on"),
                    &span.unwrap_or_default(),
                    text,
                );
            }
            if !visited.contains(&next) {
                visiting.insert(next.clone());
                let rest = dependencies_of(&next);
                path.push((next, rest));
            }
        }
    }
    Ok(())
}

fn replicas(node: &Node) -> i128 {
    let count = node.at(&["deploy", "replicas"]).or(node.get("scale"));
    match count.map(|count| &count.value) {
        Some(Value::Int(count)) => *count,
        _ => 1,
    }
}

fn is_true(node: Option<&Node>) -> bool {
    node.is_some_and(|node| node.value == Value::Bool(true))
}
