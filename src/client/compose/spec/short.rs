//! Converts short syntax to long syntax, one function per form. `spec.rs` defines where each applies.
//!
//! A function returns the long syntax or an error with the source location. A value already in long syntax
//! passes through and is validated against its schema.

pub(crate) mod mounts;
pub(crate) mod ports;

use orc_base::Result;
use orc_notation::git::is_remote_context;

use crate::spec::{PathResolver, is_extension};
use crate::yaml::node::{FieldPath, Map, Node, Value};

/// `build: dir` is `build: {context: dir}`.
pub(crate) fn build(node: Node, _: &FieldPath<'_>) -> Result<Node> {
    Ok(wrap_in_map(node, "context"))
}

/// `extends: web` is `extends: {service: web}`.
pub(crate) fn extends(node: Node, _: &FieldPath<'_>) -> Result<Node> {
    Ok(wrap_in_map(node, "service"))
}

/// `include: [file]` is `include: [{path: [file]}]`.
pub(crate) fn include(node: Node, _: &FieldPath<'_>) -> Result<Node> {
    Ok(wrap_in_map(node, "path"))
}

/// `secrets: [name]` is `secrets: [{source: name}]`.
pub(crate) fn file_reference(node: Node, _: &FieldPath<'_>) -> Result<Node> {
    Ok(wrap_in_map(node, "source"))
}

/// Wraps a string in a mapping under `key`. Other values pass through.
pub(crate) fn wrap_in_map(node: Node, key: &str) -> Node {
    if node.text().is_none() {
        return node;
    }
    let mark = node.merge_mode;
    let span = node.span.clone();
    let mut map = Map::default();
    map.set(key, node);
    Node {
        value: map.into(),
        span,
        merge_mode: mark,
    }
}

/// Converts a list of names to a mapping with null values.
pub(crate) fn names_to_map(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    keyed_by_item(node, field_path, |_| Value::Null)
}

/// `depends_on: [db]` is a required dependency with the condition `service_started`.
pub(crate) fn depends_on(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    keyed_by_item(node, field_path, |item| {
        let mut map = Map::default();
        map.set("condition", Node::new("service_started", &item.span));
        map.set("required", Node::new(true, &item.span));
        map.into()
    })
}

fn keyed_by_item(
    node: Node,
    field_path: &FieldPath<'_>,
    value: impl Fn(&Node) -> Value,
) -> Result<Node> {
    let Value::List(items) = &node.value else {
        return Ok(node);
    };
    let mut map = Map::default();
    for (index, item) in items.iter().enumerate() {
        let Some(name) = item.text() else {
            return Err(field_path
                .index(index)
                .error(&item.span, format!("must be a string, not {}", item.kind())));
        };
        map.set(name, Node::new(value(item), &item.span));
    }
    Ok(node.with_value(map))
}

/// Accepts one path or a list, in which each item is a path or a mapping with `required` and `format`.
pub(crate) fn env_file(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    let node = one_or_many(node, field_path)?;
    let Value::List(items) = node.value else {
        return Ok(node);
    };
    let items = items
        .into_iter()
        .map(|item| {
            let short = item.text().is_some();
            let mut item = wrap_in_map(item, "path");
            let span = item.span.clone();
            if let (true, Some(map)) = (short, item.map_mut()) {
                map.set("required", Node::new(true, &span));
            }
            item
        })
        .collect::<Vec<_>>();
    Ok(Node {
        value: items.into(),
        span: node.span,
        merge_mode: node.merge_mode,
    })
}

/// Converts a string to a one-item list.
pub(crate) fn one_or_many(node: Node, _: &FieldPath<'_>) -> Result<Node> {
    if node.text().is_none() {
        return Ok(node);
    }
    let item = Node::new(node.value.clone(), &node.span);
    Ok(node.with_value(vec![item]))
}

/// A string `test` runs in a shell. A list must start with `NONE`, `CMD` or `CMD-SHELL`.
pub(crate) fn healthcheck_test(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    let text = |text: &str| Node::new(text, &node.span);
    match &node.value {
        Value::Text(line) => {
            let items = vec![text("CMD-SHELL"), text(line)];
            Ok(node.with_value(items))
        }
        Value::List(items) => {
            let first = items.first().and_then(Node::text);
            if !matches!(first, Some("NONE" | "CMD" | "CMD-SHELL") | None)
                || (first.is_none() && !items.is_empty())
            {
                return Err(
                    field_path.error(&node.span, "the first item must be NONE, CMD or CMD-SHELL")
                );
            }
            Ok(node)
        }
        _ => Ok(node),
    }
}

/// `gpus: all` becomes a list with one device request.
pub(crate) fn gpus(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    match node.text() {
        Some("all") => {
            let mut map = Map::default();
            map.set("count", Node::new("all", &node.span));
            let item = Node::new(map, &node.span);
            Ok(node.with_value(vec![item]))
        }
        Some(_) => Err(field_path.error(&node.span, "must be `all` or a list")),
        None => Ok(node),
    }
}

/// Converts a list or mapping of hosts to a list of `name=address`, with one address per item.
pub(crate) fn extra_hosts(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    let mut hosts = Vec::new();
    match &node.value {
        Value::List(items) => {
            for (index, item) in items.iter().enumerate() {
                let field_path = field_path.index(index);
                let Some((name, addresses)) = item.text().and_then(split_host) else {
                    return Err(
                        field_path.error(&item.span, "must be a string such as `name=1.2.3.4`")
                    );
                };
                hosts.extend(host_entries(name, addresses, item));
            }
        }
        Value::Map(map) => {
            for (name, entry) in map.iter() {
                let field_path = field_path.key(name);
                if name.contains('=') {
                    return Err(field_path.error(&entry.key, "a host name cannot contain `=`"));
                }
                let items = match &entry.node.value {
                    Value::List(items) => items.as_slice(),
                    _ => std::slice::from_ref(&entry.node),
                };
                for item in items {
                    let addresses = item
                        .scalar()
                        .ok_or_else(|| field_path.error(&item.span, "must be a string"))?;
                    hosts.extend(host_entries(name, &addresses, item));
                }
            }
        }
        _ => {
            return Err(field_path.error(&node.span, "must be a mapping or a list"));
        }
    }
    Ok(node.with_value(hosts))
}

/// Splits `name=address` or the legacy `name:address`. `=` is tried first, because IPv6 addresses contain
/// colons.
fn split_host(text: &str) -> Option<(&str, &str)> {
    text.split_once('=').or_else(|| text.split_once(':'))
}

/// Returns one item for each of the comma-separated `addresses`. Reading an item again does not change it.
fn host_entries(name: &str, addresses: &str, source: &Node) -> impl Iterator<Item = Node> {
    addresses.split(',').map(str::trim).map(|address| {
        let address = address
            .strip_prefix('[')
            .and_then(|inner| inner.strip_suffix(']'))
            .filter(|inner| !inner.contains('['))
            .unwrap_or(address);
        Node::new(format!("{}={}", name.trim(), address.trim()), &source.span)
    })
}

/// Accepts a single number or `{soft: …, hard: …}`.
pub(crate) fn ulimit(
    node: &mut Node,
    _: &PathResolver<'_>,
    field_path: &FieldPath<'_>,
) -> Result<()> {
    if let Some(map) = node.map_mut() {
        for (key, entry) in map.iter_mut() {
            match key.as_str() {
                "soft" | "hard" => {
                    let value = parse_int(&entry.node, &field_path.key(key))?;
                    entry.node.value = value.into();
                }
                key if is_extension(key) => {}
                _ => {
                    return Err(field_path.error(
                        &entry.key,
                        format!("additional properties '{key}' not allowed: use soft and hard"),
                    ));
                }
            }
        }
        return match (map.contains("soft"), map.contains("hard")) {
            (true, true) => Ok(()),
            _ => Err(field_path.error(&node.span, "must set both soft and hard")),
        };
    }
    node.value = parse_int(node, field_path)?.into();
    Ok(())
}

/// Parses an integer, or a string that contains one.
pub(crate) fn parse_int(node: &Node, field_path: &FieldPath<'_>) -> Result<i128> {
    let found = match &node.value {
        Value::Int(value) => Some(*value),
        Value::Float(value) if value.fract() == 0.0 && value.abs() < 1e18 => Some(*value as i128),
        Value::Text(text) => text.trim().parse::<i64>().ok().map(i128::from),
        _ => None,
    };
    found.ok_or_else(|| {
        let actual = node.scalar().unwrap_or_else(|| node.kind().into());
        field_path.error(&node.span, format!("must be an integer, not {actual}"))
    })
}

/// Rewrites the legacy `external: {name: x}` to `external: true` and `name: x`.
pub(crate) fn external(
    node: &mut Node,
    _: &PathResolver<'_>,
    field_path: &FieldPath<'_>,
) -> Result<()> {
    let Some(map) = node.map_mut() else {
        return Ok(());
    };
    let Some(mut entry) = map.remove("external") else {
        return Ok(());
    };
    let field_path = field_path.key("external");
    if let Some(inner) = entry.node.map() {
        if let Some(unknown) = inner
            .iter()
            .find(|(key, _)| *key != "name" && !is_extension(key))
        {
            let (key, entry) = unknown;
            return Err(field_path.error(
                &entry.key,
                format!("additional properties '{key}' not allowed"),
            ));
        }
        if let Some(name) = inner.get("name").cloned() {
            let differs = map
                .get("name")
                .is_some_and(|other| other.scalar() != name.scalar());
            if differs {
                return Err(field_path.error(
                    &name.span,
                    "name and external.name conflict: use only `name`",
                ));
            }
            map.set("name", name);
        }
        entry.node.value = true.into();
    } else {
        entry.node.value = parse_bool(&entry.node, &field_path)?.into();
    }
    map.put("external", entry);
    Ok(())
}

/// Parses a boolean, or a string that contains one, including legacy spellings such as `yes` and `on`.
pub(crate) fn parse_bool(node: &Node, field_path: &FieldPath<'_>) -> Result<bool> {
    let found = match &node.value {
        Value::Bool(value) => Some(*value),
        Value::Text(text) => match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" | "1" | "t" => Some(true),
            "false" | "no" | "n" | "off" | "0" | "f" => Some(false),
            _ => None,
        },
        _ => None,
    };
    found.ok_or_else(|| {
        let actual = node.scalar().unwrap_or_else(|| node.kind().into());
        field_path.error(&node.span, format!("must be a boolean, not {actual}"))
    })
}

/// Also resolves `driver_opts.device` as a path if the `local` driver bind-mounts it.
pub(crate) fn top_level_volume(
    node: &mut Node,
    paths: &PathResolver<'_>,
    field_path: &FieldPath<'_>,
) -> Result<()> {
    external(node, paths, field_path)?;
    let is_bind = node
        .at(&["driver_opts", "o"])
        .and_then(Node::text)
        .is_some_and(|options| {
            options
                .split(',')
                .any(|option| option == "bind" || option == "rbind")
        });
    let options = node.map_mut().and_then(|map| map.get_mut("driver_opts"));
    if let Some(device) = options
        .filter(|_| is_bind)
        .and_then(|options| options.map_mut()?.get_mut("device"))
        && let Value::Text(path) = &mut device.value
    {
        *path = paths.resolve_relative(path);
    }
    Ok(())
}

/// A watch rule needs `path` and `action`, and sync actions also need `target`.
pub(crate) fn watch(
    node: &mut Node,
    _: &PathResolver<'_>,
    field_path: &FieldPath<'_>,
) -> Result<()> {
    for required in ["path", "action"] {
        if node.get(required).is_none() {
            return Err(field_path.error(&node.span, format!("missing property '{required}'")));
        }
    }
    let syncs = node
        .get("action")
        .and_then(Node::text)
        .is_some_and(|action| action.starts_with("sync"));
    if syncs && node.get("target").is_none() {
        return Err(field_path.error(&node.span, "target is required for non-rebuild actions"));
    }
    Ok(())
}

/// An `env_file` entry must have a `path`.
pub(crate) fn require_path(
    node: &mut Node,
    _: &PathResolver<'_>,
    field_path: &FieldPath<'_>,
) -> Result<()> {
    match node.get("path") {
        Some(_) => Ok(()),
        None => Err(field_path.error(&node.span, "missing property 'path'")),
    }
}

/// Normalizes `count` to a number, with -1 meaning all devices.
pub(crate) fn device_request(
    node: &mut Node,
    _: &PathResolver<'_>,
    field_path: &FieldPath<'_>,
) -> Result<()> {
    let span = node.span.clone();
    let Some(map) = node.map_mut() else {
        return Ok(());
    };
    let by_id = map.contains("device_ids");
    let count = match map.get("count").map(|count| (count, count.text())) {
        Some((count, _)) if by_id => {
            return Err(field_path.error(
                &count.span,
                "\"count\" and \"device_ids\" attributes are exclusive",
            ));
        }
        Some((_, Some("all"))) => -1,
        Some((count, text)) => text.and_then(|text| text.parse().ok()).ok_or_else(|| {
            field_path
                .key("count")
                .error(&count.span, "the only value allowed is 'all' or a number")
        })?,
        None if by_id => return Ok(()),
        None => -1,
    };
    map.set("count", Node::new(i128::from(count as i64), &span));
    Ok(())
}

/// Resolves additional build contexts as paths, unless they are URLs or service references.
pub(crate) fn additional_contexts(
    node: &mut Node,
    paths: &PathResolver<'_>,
    _: &FieldPath<'_>,
) -> Result<()> {
    let Some(map) = node.map_mut() else {
        return Ok(());
    };
    for (_, entry) in map.iter_mut() {
        if let Value::Text(text) = &mut entry.node.value
            && !is_remote_context(text)
            && !text.starts_with("service:")
        {
            *text = paths.resolve(text);
        }
    }
    Ok(())
}

/// Resolves the paths of `build.ssh`. An empty one stands for the default agent.
pub(crate) fn ssh_keys(node: &mut Node, paths: &PathResolver<'_>, _: &FieldPath<'_>) -> Result<()> {
    for (_, entry) in node.map_mut().into_iter().flat_map(Map::iter_mut) {
        if let Value::Text(path) = &mut entry.node.value
            && !path.is_empty()
        {
            *path = paths.resolve(path);
        }
    }
    Ok(())
}
