//! Parses the cluster configuration files of kind (`kind: Cluster`, `apiVersion: kind.x-k8s.io/v1alpha4`).
//!
//! Every unsupported field is rejected by name, with a reason where there is one, so that a lab never
//! silently differs from its file.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::num::NonZeroU16;
use std::path::Path;

use orc_base::{Context, Error, Name, Result, fs};
use orc_compose::yaml::documents;
use orc_net::model::{PortRange, PortSpec, Protocol};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::record::Role;
use crate::topology::{NodeConfig, Topology};

const MAX_CONFIG_BYTES: u64 = 1 << 20;

const KIND: &str = "Cluster";
const VERSION: &str = "kind.x-k8s.io/v1alpha4";

/// Fields of kind that orc does not support, with the reason.
const UNSUPPORTED_FIELDS: &[(&str, &str)] = &[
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

/// An error in one field of the configuration.
#[derive(Debug, PartialEq, Eq)]
pub struct FieldError {
    /// The field's path, such as `nodes[0].role`.
    pub field: String,
    pub message: String,
}

type ParseResult<T> = std::result::Result<T, FieldError>;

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
    let topology = parse(&document.json());
    topology
        .map_err(|error| document.field_error(&error.field, &error.message))
        .context(|| "read the cluster config")
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Cluster {
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    #[serde(rename = "apiVersion")]
    _version: IgnoredAny,
    name: Option<Name>,
    nodes: Option<Vec<Node>>,
    networking: Option<Networking>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Networking {
    pod_subnet: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Node {
    role: Option<NodeRole>,
    labels: Option<BTreeMap<String, String>>,
    extra_port_mappings: Option<Vec<PortMapping>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum NodeRole {
    ControlPlane,
    Worker,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PortMapping {
    container_port: NonZeroU16,
    host_port: Option<HostPort>,
    listen_address: Option<Ipv4Addr>,
    protocol: Option<PortProtocol>,
}

/// In kind, 0 and -1 mean any free port.
#[derive(Deserialize)]
#[serde(try_from = "i64")]
struct HostPort(Option<PortRange>);

impl TryFrom<i64> for HostPort {
    type Error = &'static str;

    fn try_from(port: i64) -> Result<Self, Self::Error> {
        let port = u16::try_from(if port == -1 { 0 } else { port });
        let port = port.map_err(|_| "expected a port from 1 to 65535")?;
        Ok(Self(
            Some(port)
                .filter(|port| *port != 0)
                .and_then(|port| PortRange::single(port).ok()),
        ))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum PortProtocol {
    #[serde(alias = "tcp")]
    Tcp,
    #[serde(alias = "udp")]
    Udp,
}

/// Converts a configuration document into a topology.
pub fn parse(document: &Value) -> ParseResult<Topology> {
    for (field, expected) in [("kind", KIND), ("apiVersion", VERSION)] {
        if document[field] != expected {
            return Err(FieldError {
                field: field.into(),
                message: format!("expected `{expected}`"),
            });
        }
    }
    let cluster: Cluster =
        serde_path_to_error::deserialize(document).map_err(|error| explain(&error))?;
    // Default to a single control-plane node, as kind does.
    let nodes = cluster.nodes.filter(|nodes| !nodes.is_empty());
    let nodes = nodes.unwrap_or_else(|| vec![Node::default()]);
    Ok(Topology {
        name: cluster.name,
        nodes: nodes.into_iter().map(node_config).collect(),
        pod_subnet: cluster
            .networking
            .and_then(|networking| networking.pod_subnet),
    })
}

fn explain(error: &serde_path_to_error::Error<serde_json::Error>) -> FieldError {
    let field = error.path().to_string();
    let last = field.rsplit('.').next();
    let message = match UNSUPPORTED_FIELDS
        .iter()
        .find(|(name, _)| Some(*name) == last)
    {
        Some((_, reason)) => format!("unsupported field: {reason}; remove the field"),
        None => error.inner().to_string(),
    };
    FieldError { field, message }
}

fn node_config(node: Node) -> NodeConfig {
    let mut config = NodeConfig::new(match node.role {
        None | Some(NodeRole::ControlPlane) => Role::Manager,
        Some(NodeRole::Worker) => Role::Worker,
    });
    config.labels.extend(node.labels.into_iter().flatten());
    let mappings = node.extra_port_mappings.into_iter().flatten();
    config.ports.extend(mappings.map(|mapping| {
        PortSpec {
            host_ip: mapping
                .listen_address
                .filter(|address| !address.is_unspecified())
                .map(Into::into),
            host_port: mapping.host_port.and_then(|port| port.0),
            container_port: mapping.container_port.get(),
            protocol: match mapping.protocol {
                None | Some(PortProtocol::Tcp) => Protocol::Tcp,
                Some(PortProtocol::Udp) => Protocol::Udp,
            },
        }
    }));
    config
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cluster(mut rest: Value) -> ParseResult<Topology> {
        let mut document = json!({"kind": KIND, "apiVersion": VERSION});
        let all = document.as_object_mut().unwrap();
        all.append(rest.as_object_mut().unwrap());
        parse(&document)
    }

    #[test]
    fn parses_supported_fields() {
        let topology = cluster(json!({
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
        assert_eq!(topology.name.unwrap().as_str(), "shop");
        assert_eq!(topology.pod_subnet.as_deref(), Some("10.50.0.0/16"));
        let [first, second] = topology.nodes.as_slice() else {
            panic!("expected two nodes");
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
            port(local, PortRange::single(8080).ok(), 80, Protocol::Tcp),
            port(None, None, 53, Protocol::Udp),
        ];
        assert_eq!(first.ports, expected);
        assert_eq!(cluster(json!({})).unwrap().nodes.len(), 1);
    }

    #[test]
    fn errors_name_the_rejected_field() {
        let mapping = |mapping: Value| json!({"nodes": [{"extraPortMappings": [mapping]}]});
        for (rest, field, message) in [
            (json!({"kind": "Pod"}), "kind", "`Cluster`"),
            (json!({"apiVersion": "v1"}), "apiVersion", "v1alpha4"),
            (json!({"nodez": []}), "nodez", "unknown field"),
            (
                json!({"featureGates": {}}),
                "featureGates",
                "no feature gates",
            ),
            (
                mapping(json!({"hostPort": 1})),
                "nodes[0].extraPortMappings[0]",
                "containerPort",
            ),
            (json!({"nodes": {}}), "nodes", "a sequence"),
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
                mapping(json!({"containerPort": 1, "hostPort": 65536})),
                "nodes[0].extraPortMappings[0].hostPort",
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
            let error = cluster(rest).unwrap_err();
            assert_eq!(error.field, field);
            assert!(error.message.contains(message), "{error:?}");
        }
    }
}
