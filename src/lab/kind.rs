//! The files by which kind describes a cluster: `kind: Cluster`, `apiVersion: kind.x-k8s.io/v1alpha4`.
//!
//! What has a meaning here is taken; everything else is refused by name, with the reason where
//! there is one, so that no lab is quietly another one than the file says.

use std::net::Ipv4Addr;
use std::path::Path;

use orc_base::{Context, Error, Result, fs};
use orc_compose::yaml::documents;
use orc_net::model::{PortRange, PortSpec, Protocol};
use serde_json::{Map, Value};

use crate::record::Role;
use crate::topology::{NodeConfig, Topology};

/// The longest file about a cluster.
const MAX_CONFIG_BYTES: u64 = 1 << 20;

const KIND: &str = "Cluster";
const VERSION: &str = "kind.x-k8s.io/v1alpha4";

/// Fields of kind that mean nothing here, and why.
const REFUSED: &[(&str, &str)] = &[
    (
        "image",
        "lab nodes run the current orc binary, not an image",
    ),
    (
        "extraMounts",
        "lab nodes already see the host's files at the same paths",
    ),
    ("kubeadmConfigPatches", "orc does not use kubeadm"),
    ("kubeadmConfigPatchesJSON6902", "orc does not use kubeadm"),
    (
        "containerdConfigPatches",
        "orc does not use containerd; configure registries with `orc --registries FILE lab create`",
    ),
    ("featureGates", "orc has no feature gates"),
    (
        "runtimeConfig",
        "all API versions that orc supports are always enabled",
    ),
    ("ipFamily", "clusters use IPv4 only"),
    (
        "apiServerAddress",
        "`orc lab kubeconfig` provides the address",
    ),
    ("apiServerPort", "`orc lab kubeconfig` provides the port"),
    ("serviceSubnet", "the service subnet is always 10.96.0.0/16"),
    ("disableDefaultCNI", "networking is built into orc"),
    ("kubeProxyMode", "orc always routes services with nftables"),
    ("dnsSearch", "networking is built into orc"),
];

/// What is wrong with a field, `nodes[0].role`.
#[derive(Debug, PartialEq, Eq)]
pub struct Mistake {
    /// Which field.
    pub field: String,
    /// What is wrong.
    pub why: String,
}

type Read<T> = std::result::Result<T, Mistake>;

fn mistake<T>(field: impl Into<String>, why: impl Into<String>) -> Read<T> {
    Err(Mistake {
        field: field.into(),
        why: why.into(),
    })
}

/// Reads a config file, or standard input for `-`.
pub fn load(path: &Path) -> Result<Topology> {
    let path = match path == Path::new("-") {
        true => Path::new("/dev/stdin"),
        false => path,
    };
    let bytes = fs::read_limited(path, MAX_CONFIG_BYTES)?;
    let name = path.display().to_string();
    let text = orc_base::text::decode(&name, &bytes)?;
    let documents = documents::read(&name, &text)?;
    let [document] = documents.as_slice() else {
        return Err(Error::invalid(format!(
            "{name} defines {} clusters, expected one",
            documents.len()
        )));
    };
    let wish = read(&document.json());
    wish.map_err(|mistake| document.mistake(&mistake.field, &mistake.why))
        .context(|| "read the cluster config")
}

/// What the file asks for.
pub fn read(document: &Value) -> Read<Topology> {
    let top = object(document, "")?;
    for (field, wanted) in [("kind", KIND), ("apiVersion", VERSION)] {
        match top.get(field).and_then(Value::as_str) {
            Some(text) if text == wanted => {}
            _ => return mistake(field, format!("expected `{wanted}`")),
        }
    }
    only(
        top,
        "",
        &["kind", "apiVersion", "name", "nodes", "networking"],
    )?;
    let name = match top.get("name") {
        None | Some(Value::Null) => None,
        Some(name) => Some(parsed(name, "name")?),
    };
    let nodes = items(top, "nodes", "")?;
    let nodes: Read<Vec<NodeConfig>> = nodes
        .into_iter()
        .map(|(at, node)| node_config(node, &at))
        .collect();
    let nodes = match nodes? {
        // As kind does.
        none if none.is_empty() => vec![NodeConfig::new(Role::Manager)],
        nodes => nodes,
    };
    let mut pods = None;
    if let Some(networking) = top.get("networking").filter(|value| !value.is_null()) {
        let networking = object(networking, "networking")?;
        only(networking, "networking", &["podSubnet"])?;
        if let Some(subnet) = networking.get("podSubnet") {
            pods = Some(text(subnet, "networking.podSubnet")?.to_owned());
        }
    }
    Ok(Topology { name, nodes, pods })
}

fn node_config(node: &Value, at: &str) -> Read<NodeConfig> {
    let node = object(node, at)?;
    only(node, at, &["role", "labels", "extraPortMappings"])?;
    let role = match node.get("role") {
        None | Some(Value::Null) => Role::Manager,
        Some(role) => match text(role, &child(at, "role"))? {
            "control-plane" => Role::Manager,
            "worker" => Role::Worker,
            other => {
                return mistake(
                    child(at, "role"),
                    format!("invalid role `{other}`: use `control-plane` or `worker`"),
                );
            }
        },
    };
    let mut config = NodeConfig::new(role);
    if let Some(labels) = node.get("labels").filter(|labels| !labels.is_null()) {
        let place = child(at, "labels");
        for (key, value) in object(labels, &place)? {
            let value = text(value, &child(&place, key))?;
            config.labels.insert(key.clone(), value.to_owned());
        }
    }
    for (at, mapping) in items(node, "extraPortMappings", at)? {
        config.ports.push(port(mapping, &at)?);
    }
    Ok(config)
}

fn port(mapping: &Value, at: &str) -> Read<PortSpec> {
    let mapping = object(mapping, at)?;
    let fields = ["containerPort", "hostPort", "listenAddress", "protocol"];
    only(mapping, at, &fields)?;
    let inner = number(mapping, "containerPort", at)?;
    let Some(container_port) = inner.filter(|port| *port != 0) else {
        return mistake(
            child(at, "containerPort"),
            "expected a port from 1 to 65535",
        );
    };
    let host_port = number(mapping, "hostPort", at)?.filter(|port| *port != 0);
    let protocol = match mapping.get("protocol").filter(|value| !value.is_null()) {
        None => Protocol::Tcp,
        Some(value) => match text(value, &child(at, "protocol"))?
            .to_ascii_uppercase()
            .as_str()
        {
            "TCP" => Protocol::Tcp,
            "UDP" => Protocol::Udp,
            other => {
                return mistake(
                    child(at, "protocol"),
                    format!("unsupported protocol `{other}`: use TCP or UDP"),
                );
            }
        },
    };
    let listen = match mapping
        .get("listenAddress")
        .filter(|value| !value.is_null())
    {
        None => None,
        Some(value) => match text(value, &child(at, "listenAddress"))?.parse::<Ipv4Addr>() {
            Ok(address) if address.is_unspecified() => None,
            Ok(address) => Some(address.into()),
            Err(_) => return mistake(child(at, "listenAddress"), "expected an IPv4 address"),
        },
    };
    Ok(PortSpec {
        host_ip: listen,
        host_port: host_port.and_then(|port| PortRange::one(port).ok()),
        container_port,
        protocol,
    })
}

/// A port; `-1` is kind's word for any free one.
fn number(map: &Map<String, Value>, key: &str, at: &str) -> Read<Option<u16>> {
    match map.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(value) if value.as_i64() == Some(-1) => Ok(None),
        Some(value) => match value.as_u64().and_then(|port| u16::try_from(port).ok()) {
            Some(port) => Ok(Some(port)),
            None => mistake(child(at, key), "expected a port from 1 to 65535"),
        },
    }
}

/// Refuses all other fields.
fn only(map: &Map<String, Value>, at: &str, known: &[&str]) -> Read<()> {
    let Some(other) = map.keys().find(|key| !known.contains(&key.as_str())) else {
        return Ok(());
    };
    let reason = REFUSED.iter().find(|(name, _)| name == other);
    mistake(
        child(at, other),
        match reason {
            Some((_, why)) => format!("unsupported field: {why}; remove the field"),
            None => format!("unknown field: expected one of {}", known.join(", ")),
        },
    )
}

fn items<'v>(map: &'v Map<String, Value>, key: &str, at: &str) -> Read<Vec<(String, &'v Value)>> {
    let place = child(at, key);
    match map.get(key) {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(Value::Array(items)) => {
            let items = items.iter().enumerate();
            Ok(items
                .map(|(index, item)| (format!("{place}[{index}]"), item))
                .collect())
        }
        Some(_) => mistake(place, "expected a list"),
    }
}

fn object<'v>(value: &'v Value, at: &str) -> Read<&'v Map<String, Value>> {
    value
        .as_object()
        .map_or_else(|| mistake(at, "expected a mapping"), Ok)
}

fn text<'v>(value: &'v Value, at: &str) -> Read<&'v str> {
    value
        .as_str()
        .map_or_else(|| mistake(at, "expected a string"), Ok)
}

fn parsed<T: std::str::FromStr<Err = Error>>(value: &Value, at: &str) -> Read<T> {
    let parsed: Result<T> = text(value, at)?.parse();
    parsed.or_else(|error| mistake(at, error.to_string()))
}

fn child(at: &str, key: &str) -> String {
    match at {
        "" => key.to_owned(),
        at => format!("{at}.{key}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cluster(mut rest: Value) -> Read<Topology> {
        let mut document = json!({"kind": KIND, "apiVersion": VERSION});
        let all = document.as_object_mut().unwrap();
        all.append(rest.as_object_mut().unwrap());
        read(&document)
    }

    #[test]
    fn what_kind_and_we_mean() {
        let wish = cluster(json!({
            "name": "shop",
            "nodes": [
                {"role": "control-plane", "extraPortMappings": [
                    {"containerPort": 80, "hostPort": 8080, "listenAddress": "127.0.0.1"},
                    {"containerPort": 53, "protocol": "udp", "hostPort": -1},
                ]},
                {"role": "worker", "labels": {"zone": "a"}},
            ],
            "networking": {"podSubnet": "10.50.0.0/16"},
        }))
        .unwrap();
        assert_eq!(wish.name.unwrap().as_str(), "shop");
        assert_eq!(wish.pods.as_deref(), Some("10.50.0.0/16"));
        let [first, second] = wish.nodes.as_slice() else {
            panic!("two nodes");
        };
        assert_eq!((first.role, second.role), (Role::Manager, Role::Worker));
        assert_eq!(second.labels["zone"], "a");
        let port = |host_ip, host_port, container_port, protocol| PortSpec {
            host_ip,
            host_port,
            container_port,
            protocol,
        };
        let local = Some(Ipv4Addr::LOCALHOST.into());
        let expected = [
            port(local, PortRange::one(8080).ok(), 80, Protocol::Tcp),
            port(None, None, 53, Protocol::Udp),
        ];
        assert_eq!(first.ports, expected);
        assert_eq!(cluster(json!({})).unwrap().nodes.len(), 1);
    }

    #[test]
    fn everything_else_is_refused_by_name() {
        let mapping = |mapping: Value| json!({"nodes": [{"extraPortMappings": [mapping]}]});
        for (rest, field, why) in [
            (json!({"kind": "Pod"}), "kind", "`Cluster`"),
            (json!({"apiVersion": "v1"}), "apiVersion", "v1alpha4"),
            (json!({"nodez": []}), "nodez", "unknown field"),
            (
                json!({"featureGates": {}}),
                "featureGates",
                "no feature gates",
            ),
            (json!({"nodes": {}}), "nodes", "a list"),
            (json!({"name": "a/b"}), "name", "invalid name"),
            (
                json!({"nodes": [{"role": "boss"}]}),
                "nodes[0].role",
                "`boss`",
            ),
            (
                json!({"nodes": [{}, {"image": "x"}]}),
                "nodes[1].image",
                "the current orc binary",
            ),
            (
                json!({"networking": {"ipFamily": "dual"}}),
                "networking.ipFamily",
                "IPv4",
            ),
            (
                mapping(json!({"hostPort": 1})),
                "nodes[0].extraPortMappings[0].containerPort",
                "1 to 65535",
            ),
            (
                mapping(json!({"containerPort": 1, "protocol": "SCTP"})),
                "nodes[0].extraPortMappings[0].protocol",
                "SCTP",
            ),
            (
                mapping(json!({"containerPort": 1, "listenAddress": "::"})),
                "nodes[0].extraPortMappings[0].listenAddress",
                "IPv4",
            ),
        ] {
            let mistake = cluster(rest).unwrap_err();
            assert_eq!(mistake.field, field);
            assert!(mistake.why.contains(why), "{mistake:?}");
        }
    }
}
