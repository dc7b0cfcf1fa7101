//! The short syntax of mounts and devices: `[source:]target[:options]`.

use orc_base::Result;
use orc_notation::mount::PROPAGATIONS;

use crate::spec::short::parse_int;
use crate::spec::{PathResolver, is_windows_absolute};
use crate::yaml::node::{FieldPath, Map, Node, Span, Value};

/// Converts an item of `volumes` to long syntax.
pub(crate) fn expand(node: Node, field_path: &FieldPath<'_>) -> Result<Vec<Node>> {
    let text = match &node.value {
        Value::Map(_) => return Ok(vec![node]),
        Value::Text(text) => text,
        _ => {
            return Err(field_path.error(
                &node.span,
                format!("must be a string or mapping, not {}", node.kind()),
            ));
        }
    };
    let parts = split(text);
    if parts.iter().any(|part| part.is_empty()) {
        return Err(field_path.error(
            &node.span,
            format!("invalid spec: {text}: empty section between colons"),
        ));
    }
    let mut map = Map::default();
    let string_node = |value: &str| Node::new(value, &node.span);
    match parts[..] {
        [target] => {
            map.set("type", string_node("volume"));
            map.set("target", string_node(target));
            // Compose does not parse strings this short.
            if target.len() > 2 {
                add_empty_options(&mut map, "volume");
            }
        }
        [source, target] | [source, target, _] => {
            let is_bind = is_path(source);
            map.set("type", string_node(if is_bind { "bind" } else { "volume" }));
            map.set("source", string_node(source));
            map.set("target", string_node(target));
            if let [_, _, options] = parts[..] {
                apply_options(&mut map, options, is_bind, &node);
            }
            if is_bind {
                set_nested(
                    &mut map,
                    "bind",
                    "create_host_path",
                    true.into(),
                    &Node::default(),
                );
            } else {
                add_empty_options(&mut map, "volume");
            }
        }
        _ => {
            return Err(
                field_path.error(&node.span, format!("invalid spec: {text}: too many colons"))
            );
        }
    }
    let long = Node {
        value: map.into(),
        span: node.span.clone(),
        merge_mode: node.merge_mode,
    };
    Ok(vec![long])
}

/// Splits at colons, except the colon of a Windows drive letter.
fn split(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    for (at, _) in text.match_indices(':') {
        let drive = at == start + 1 && is_drive(&text[start..]);
        if !drive {
            parts.push(&text[start..at]);
            start = at + 1;
        }
    }
    parts.push(&text[start..]);
    parts
}

/// Matches `C:\…`. With a forward slash it is a one-letter volume name, except on Windows.
fn is_drive(text: &str) -> bool {
    is_windows_absolute(text)
        && (text.as_bytes().get(2) == Some(&b'\\') || std::path::Path::new(text).is_absolute())
}

/// Whether a source is a path rather than the name of a volume.
fn is_path(source: &str) -> bool {
    source.starts_with(['.', '/', '~']) || is_windows_absolute(source)
}

fn apply_options(map: &mut Map, options: &str, is_bind: bool, origin: &Node) {
    for option in options.split(',') {
        match option {
            "ro" => map.set("read_only", Node::new(true, &origin.span)),
            "rw" => drop(map.remove("read_only")),
            "nocopy" => set_nested(map, "volume", "nocopy", Value::Bool(true), origin),
            _ if matches!(option, "z" | "Z") || PROPAGATIONS.contains(&option) => {
                if !is_bind {
                    add_empty_options(map, "bind");
                }
                let key = if option.len() == 1 {
                    "selinux"
                } else {
                    "propagation"
                };
                set_nested(map, "bind", key, option.into(), origin);
            }
            // `cached`, `consistent`, `delegated` and unknown options are ignored, as in Compose.
            _ => {}
        }
    }
}

/// Adds the empty options mapping that Compose's long syntax has. It has no source position, which is how
/// `config_hash.rs` knows that orc 0.1.0 did not hash it.
fn add_empty_options(map: &mut Map, kind: &str) {
    map.set_default(kind, || Node::new(Map::default(), &Span::default()));
}

fn set_nested(map: &mut Map, outer: &str, key: &str, value: Value, origin: &Node) {
    map.set_default(outer, || Node::new(Map::default(), &origin.span));
    if let Some(inner) = map.get_mut(outer).and_then(Node::map_mut) {
        inner.set(key, Node::new(value, &origin.span));
    }
}

/// Validates a mount in long syntax and resolves its source.
pub(crate) fn finish(
    node: &mut Node,
    paths: &PathResolver<'_>,
    field_path: &FieldPath<'_>,
) -> Result<()> {
    let span = node.span.clone();
    let Some(map) = node.map_mut() else {
        return Ok(());
    };
    let kind = match map.get("type").and_then(Node::text) {
        Some(kind) => kind.to_owned(),
        None => return Err(field_path.error(&span, "missing property 'type'")),
    };
    let source = map.get("source").and_then(Node::text).unwrap_or_default();
    match kind.as_str() {
        "bind" if !map.contains("source") => {
            return Err(field_path.error(&span, "field Source must not be empty"));
        }
        "bind" if !source.is_empty() => {
            let resolved = paths.resolve_relative(source);
            if resolved != source && !source.starts_with('~') {
                paths.relative_binds.borrow_mut().push((&resolved).into());
            }
            if let Some(source) = map.get_mut("source") {
                source.value = resolved.into();
            }
        }
        "tmpfs" => {
            if let Some(mode) = map
                .get_mut("tmpfs")
                .and_then(|tmpfs| tmpfs.map_mut()?.get_mut("mode"))
            {
                mode.value = parse_int(mode, field_path)?.into();
            }
        }
        _ => {}
    }
    if let Some(target) = map.get_mut("target")
        && let Value::Text(path) = &mut target.value
        && path.starts_with('/')
    {
        *path = orc_base::path::rooted(path);
    }
    Ok(())
}

/// Converts `source[:target[:permissions]]`, or a CDI device name, to long syntax.
pub(crate) fn device(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    let Some(text) = node.text() else {
        return Ok(node);
    };
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, permissions) = match parts[..] {
        [source] | [source, ""] => (source, source, "rwm"),
        [source, second] if is_permissions(second) => (source, source, second),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] => (source, target, permissions),
        _ => {
            return Err(field_path.error(&node.span, format!("confusing device mapping: {text}")));
        }
    };
    let mut map = Map::default();
    for (key, value) in [
        ("source", source),
        ("target", target),
        ("permissions", permissions),
    ] {
        map.set(key, Node::new(value, &node.span));
    }
    Ok(node.with_value(map))
}

fn is_permissions(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= 3
        && text.bytes().all(|byte| matches!(byte, b'r' | b'w' | b'm'))
}

/// Returns the mount point of a `tmpfs` entry.
pub(crate) fn tmpfs_target(node: &Node) -> String {
    let text = node.text().unwrap_or_default();
    text.split(':').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_at_colons_but_not_at_drives() {
        for (text, parts) in [
            ("/data", vec!["/data"]),
            ("a:/b:ro", vec!["a", "/b", "ro"]),
            ("C:\\x:/b", vec!["C:\\x", "/b"]),
            ("./a:C:\\b:ro", vec!["./a", "C:\\b", "ro"]),
            ("ab::b", vec!["ab", "", "b"]),
        ] {
            assert_eq!(split(text), parts, "{text}");
        }
    }

    #[test]
    fn expands_short_syntax() {
        let origin = Node::default();
        let long = |text: &str| expand(Node::new(text, &origin.span), &FieldPath::ROOT);
        let bind = long("./a:/b:ro,rslave,z").unwrap().remove(0);
        assert_eq!(
            bind.at(&["bind", "propagation"]).unwrap().text(),
            Some("rslave")
        );
        assert_eq!(bind.get("read_only").unwrap().value, Value::Bool(true));
        assert_eq!(bind.get("type").unwrap().text(), Some("bind"));
        let volume = long("data:/b:nocopy").unwrap().remove(0);
        assert_eq!(volume.get("type").unwrap().text(), Some("volume"));
        assert!(volume.at(&["volume", "nocopy"]).is_some());
        for bad in ["/a:/b:ro:x", "", ":/b", "ab:"] {
            assert!(long(bad).is_err(), "{bad}");
        }
    }
}
