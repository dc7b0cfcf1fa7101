//! The values that orc acts on, derived from the values as written.
//!
//! `config` and the config hash need the project exactly as Compose holds it. Checks and the typed
//! model use this copy instead, in which an empty string is "not given" and paths are clean.

use crate::spec::root::ROOT;
use crate::spec::{Shape, find};
use crate::yaml::node::{Map, Node, Value};

/// Keys whose value is data, so an empty string is preserved.
const VERBATIM: [&str; 3] = ["content", "test", "runtime_flags"];

/// Limits for which 0 means "not given", so that `deploy.resources` may set them instead.
const LIMITS: [&str; 4] = ["cpus", "mem_limit", "mem_reservation", "pids_limit"];

/// `platform` is the default for services that do not set one.
pub(crate) fn effective(original: &Node, platform: Option<&str>) -> Node {
    let mut tree = original.clone();
    prune(&mut tree, &ROOT);
    let services = tree
        .map_mut()
        .and_then(|top| top.get_mut("services")?.map_mut());
    for (_, entry) in services.into_iter().flat_map(Map::iter_mut) {
        let Some(service) = entry.node.map_mut() else {
            continue;
        };
        clean_bind_sources(service);
        service.retain(|key, entry| !(LIMITS.contains(&key.as_str()) && is_zero(&entry.node)));
        if let Some(platform) = platform {
            service.set_default("platform", || Node::new(platform, &entry.key));
        }
        if let Some(mode) = service.get_mut("network_mode")
            && mode.text() == Some("default")
        {
            mode.value = "bridge".into();
        }
        if service.get("pull_policy").and_then(Node::text) == Some("build")
            && !service.contains("build")
        {
            service.remove("pull_policy");
        }
    }
    tree
}

fn is_zero(node: &Node) -> bool {
    node.scalar().as_deref() == Some("0")
}

fn prune(node: &mut Node, shape: &'static Shape) {
    match (shape, &mut node.value) {
        (Shape::NullOr(shape) | Shape::Shorthand(_, shape) | Shape::Checked(shape, _), _) => {
            prune(node, shape);
        }
        (Shape::Object(fields), Value::Map(map)) => map.retain(|key, entry| {
            let Some(field) = find(fields, key).filter(|field| !VERBATIM.contains(&field.key))
            else {
                return true;
            };
            prune(&mut entry.node, &field.shape);
            // A secret whose variable has no name still has a source, and fails only when used.
            entry.node.text() != Some("") || key == "environment"
        }),
        (Shape::Dict(shape) | Shape::Named(shape), Value::Map(map)) => map.retain(|key, entry| {
            prune(&mut entry.node, shape);
            !key.is_empty()
        }),
        (Shape::Pairs(_), Value::Map(map)) => map.retain(|key, _| !key.is_empty()),
        (Shape::List(shape) | Shape::Expand(_, shape), Value::List(items)) => {
            items.retain(|item| item.text() != Some(""));
            items.iter_mut().for_each(|item| prune(item, shape));
        }
        (Shape::StringOrList, Value::List(items)) => items.retain(|item| item.text() != Some("")),
        _ => {}
    }
}

/// Removes `.`, `..` and trailing slashes from the absolute sources of a service's bind mounts.
pub(crate) fn clean_bind_sources(service: &mut Map) {
    let Some(Value::List(mounts)) = service.get_mut("volumes").map(|node| &mut node.value) else {
        return;
    };
    for mount in mounts.iter_mut().filter_map(Node::map_mut) {
        if mount.get("type").and_then(Node::text) == Some("bind")
            && let Some(Value::Text(source)) = mount.get_mut("source").map(|node| &mut node.value)
            && source.starts_with('/')
        {
            *source = orc_base::path::rooted(source);
        }
    }
}
