//! The short syntax of published ports: `[address:]published:target[/protocol]`, with ranges on either side.

use orc_base::{Error, Result};
use orc_notation::port::{self, PortSpec};

use crate::spec::{PathResolver, scalar_or_empty};
use crate::yaml::node::{FieldPath, Map, Node, Value};

/// Maximum number of ports in one item.
const MAX_PORTS: usize = 12_000;

/// Converts an item of `ports` to long syntax. A range yields one item per container port.
pub(crate) fn expand(node: Node, field_path: &FieldPath<'_>) -> Result<Vec<Node>> {
    let text = match &node.value {
        Value::Map(_) => return Ok(vec![node]),
        Value::Int(_) | Value::Text(_) => node.scalar().unwrap_or_default(),
        _ => {
            return Err(field_path.error(
                &node.span,
                match &node.value {
                    Value::Float(_) => "must be a port: quote the value".to_owned(),
                    _ => format!("must be a number, string or mapping, not {}", node.kind()),
                },
            ));
        }
    };
    let ports = long_forms(&text, &node).map_err(|error| field_path.error(&node.span, error))?;
    Ok(ports
        .into_iter()
        .map(|map| Node {
            value: map.into(),
            span: node.span.clone(),
            merge_mode: node.merge_mode,
        })
        .collect())
}

/// Validates a port in long syntax and fills in the defaults.
pub(crate) fn finish(
    node: &mut Node,
    _: &PathResolver<'_>,
    field_path: &FieldPath<'_>,
) -> Result<()> {
    let Some(map) = node.map_mut() else {
        return Ok(());
    };
    match map.get("target").map(|target| &target.value) {
        Some(Value::Int(1..=65_535)) | Some(Value::Text(_)) => {}
        Some(_) => return Err(field_path.error(&node.span, "target must be between 1 and 65535")),
        None => return Err(field_path.error(&node.span, "missing property 'target'")),
    }
    if let Some(published) = map.get("published").filter(|node| node.text().is_some()) {
        let text = published.text().unwrap_or_default();
        if !text.is_empty() && !text.contains('$') {
            port::host_ports(text)
                .map_err(|error| field_path.key("published").error(&published.span, error))?;
        }
    }
    if let Some(ip) = map.get("host_ip").filter(|node| node.text().is_some()) {
        let text = ip.text().unwrap_or_default();
        if !text.is_empty() && !text.contains('$') {
            port::host_ip(text)
                .map_err(|error| field_path.key("host_ip").error(&ip.span, error))?;
        }
    }
    let span = node.span.clone();
    if let Some(map) = node.map_mut() {
        map.set_default("mode", || Node::new("ingress", &span));
        map.set_default("protocol", || Node::new("tcp", &span));
    }
    Ok(())
}

/// Items with the same key are the same port. For uninterpolated short syntax, the key is the string itself.
pub(crate) fn merge_key(node: &Node) -> String {
    if let Some(text) = node.text() {
        return text.to_owned();
    }
    let host_ip = scalar_or_empty(node, "host_ip");
    format!(
        "{}:{}:{}/{}",
        if host_ip == "0.0.0.0" { "" } else { &host_ip },
        scalar_or_empty(node, "published"),
        scalar_or_empty(node, "target"),
        scalar_or_empty(node, "protocol"),
    )
}

/// The long syntax of each container port in `text`.
fn long_forms(text: &str, node: &Node) -> Result<Vec<Map>> {
    let spec: PortSpec = text.parse()?;
    if spec.mappings().len() > MAX_PORTS {
        return Err(Error::exhausted(format!(
            "`{text}`: too many ports (limit {MAX_PORTS}): with `network_mode: host`, ports need not be published"
        )));
    }
    let string = |text: &str| Node::new(text, &node.span);
    let maps = spec.mappings().map(|(target, published)| {
        let mut map = Map::default();
        map.set("mode", string("ingress"));
        map.set("target", Node::new(i128::from(target), &node.span));
        map.set("protocol", string(spec.protocol()));
        match published {
            Some((low, high)) if low == high => map.set("published", string(&low.to_string())),
            Some((low, high)) => map.set("published", string(&format!("{low}-{high}"))),
            None => {}
        }
        if let Some(host_ip) = spec.host_ip() {
            map.set("host_ip", string(host_ip));
        }
        map
    });
    Ok(maps.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expands_short_syntax() {
        for (text, expected) in [
            ("3000", vec!["::3000/tcp"]),
            ("0:80", vec![":0:80/tcp"]),
            ("53:53/UDP", vec![":53:53/udp"]),
            ("127.0.0.1::80/sctp", vec!["127.0.0.1::80/sctp"]),
            ("[::0]:80:81", vec!["::0:80:81/tcp"]),
            ("5000-5010:80", vec![":5000-5010:80/tcp"]),
            ("1-2:3-4", vec![":1:3/tcp", ":2:4/tcp"]),
        ] {
            let node = Node::new(text, &Node::default().span);
            let ports = expand(node, &FieldPath::ROOT).unwrap();
            assert_eq!(ports.iter().map(merge_key).collect::<Vec<_>>(), expected);
        }
    }
}
