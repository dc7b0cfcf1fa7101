//! The reasons why a pod does not fit on a node, and their messages.
//!
//! Each reason has three forms: for a summary of many nodes, for a single node, and as the smallest change
//! that would resolve it.

use orc_base::units::format_bytes_binary;

/// The prefix of the name of a volume that a pod mounts through a PersistentVolumeClaim.
pub(crate) const CLAIM_PREFIX: &str = "of claim ";

/// A reason why a pod does not fit on a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection {
    /// The data of a volume is on other nodes.
    Volume {
        volume: String,
        /// The nodes that hold the data.
        nodes: String,
    },
    /// The node is marked unschedulable.
    Drained,
    /// A taint that the pod does not tolerate, as `key=value:Effect`.
    Taint(String),
    /// The node lacks these labels from the pod's `nodeSelector`.
    Label(String),
    /// The node does not match the pod's required node affinity.
    NodeAffinity,
    /// The task's image supports only these architectures, as `amd64 or arm64`.
    Platform(String),
    /// The pod may run only on the node with this name.
    OtherNode(String),
    /// The node has too little of a resource.
    Insufficient {
        /// The resource name as written in the manifest.
        resource: String,
        /// The pod's request.
        need: i64,
        /// The amount not yet requested by other pods.
        free: i64,
        /// The node's allocatable amount.
        allocatable: i64,
    },
    /// The node is at its pod limit.
    PodLimit { pods: i64 },
    /// A host port is in use, as `8080/TCP`.
    Port(String),
    /// No pod in the node's domain of this topology key matches the pod's affinity.
    PodAffinity(String),
    /// A pod in the node's domain of this topology key matches the pod's anti-affinity.
    PodAntiAffinity(String),
    /// A pod in the node's domain of this topology key has an anti-affinity that matches the pod.
    ExistingAntiAffinity(String),
    /// A topology spread constraint would be violated.
    TopologySpread {
        /// The topology key.
        topology: String,
        /// The skew if the pod were placed on the node.
        skew: i64,
        max_skew: i64,
    },
    /// The node lacks the topology key of a spread constraint.
    NoTopology(String),
}

impl Rejection {
    /// The message for `count` nodes in a summary: `2 lack memory (need 512 MiB)`.
    pub(crate) fn summarize(&self, count: usize) -> String {
        let verb = |one: &str, many: &str| if count == 1 { one } else { many }.to_owned();
        let lack = verb("lacks", "lack");
        let text = match self {
            Self::Volume { volume, nodes } => {
                format!("{lack} volume {volume} (located on {nodes})")
            }
            Self::Drained => format!("{} drained", verb("is", "are")),
            Self::Taint(taint) => format!("{} untolerated taint {taint}", verb("has", "have")),
            Self::Label(label) => format!("{lack} label {label}"),
            Self::NodeAffinity => format!(
                "{} the node affinity",
                verb("does not match", "do not match")
            ),
            // Matches Swarm's wording.
            Self::Platform(need) => {
                let nodes = verb("node", "nodes");
                return format!("unsupported platform on {count} {nodes} (need {need})");
            }
            Self::OtherNode(name) => format!("{} not {name}", verb("is", "are")),
            Self::Insufficient { resource, need, .. } => {
                format!(
                    "{lack} {} (need {})",
                    display_name(resource),
                    format_amount(resource, *need)
                )
            }
            Self::PodLimit { .. } => format!("{} at the pod limit", verb("is", "are")),
            Self::Port(port) => format!("{} port {port} in use", verb("has", "have")),
            Self::PodAffinity(_) => {
                format!("{} not match the pod's affinity rules", verb("does", "do"))
            }
            Self::PodAntiAffinity(_) => format!(
                "{} not match the pod's anti-affinity rules",
                verb("does", "do")
            ),
            Self::ExistingAntiAffinity(_) => {
                format!(
                    "{} with an existing pod's anti-affinity",
                    verb("conflicts", "conflict")
                )
            }
            Self::TopologySpread { topology, .. } => {
                format!("would violate the topology spread constraint on {topology}")
            }
            Self::NoTopology(label) => format!("{lack} label {label}"),
        };
        format!("{count} {text}")
    }

    /// Clears the node-specific values, so that equal reasons share one entry in a summary.
    pub(crate) fn group_key(&self) -> Self {
        match self {
            Self::Insufficient { resource, need, .. } => Self::Insufficient {
                resource: resource.clone(),
                need: *need,
                free: 0,
                allocatable: 0,
            },
            Self::PodLimit { .. } => Self::PodLimit { pods: 0 },
            Self::TopologySpread { topology, .. } => Self::TopologySpread {
                topology: topology.clone(),
                skew: 0,
                max_skew: 0,
            },
            other => other.clone(),
        }
    }

    /// The smallest change to `node` or to the pod that would resolve the rejection.
    pub fn suggested_fix(&self, node: &str) -> String {
        match self {
            Self::Volume { volume, nodes }
                if volume.starts_with(CLAIM_PREFIX) || volume.starts_with('/') =>
            {
                format!("room on {nodes}")
            }
            Self::Volume { volume, .. } => format!("`orc volume move {volume} {node}`"),
            Self::Drained => format!("`orc node update --availability active {node}`"),
            Self::Taint(taint) => format!("a toleration for {taint}"),
            Self::Label(label) | Self::NoTopology(label) => format!("label {label} on {node}"),
            Self::NodeAffinity => format!("a node affinity that matches {node}"),
            Self::Platform(_) => format!("an image for the platform of {node}"),
            Self::OtherNode(name) => format!("capacity on {name}, the only eligible node"),
            Self::Insufficient {
                resource,
                need,
                free,
                allocatable,
            } if need > allocatable => format!(
                "a node with {} {} ({node} has {} in total, {} free)",
                format_amount(resource, *need),
                display_name(resource),
                format_amount(resource, *allocatable),
                format_amount(resource, (*free).max(0))
            ),
            Self::Insufficient {
                resource,
                need,
                free,
                ..
            } => format!(
                "an additional {} {} on {node}",
                format_amount(resource, need - free),
                display_name(resource)
            ),
            Self::PodLimit { pods } => format!("fewer than {pods} pods on {node}"),
            Self::Port(port) => format!("port {port} free on {node}"),
            Self::PodAffinity(topology) => {
                format!("a pod matching its pod affinity in the same {topology} as {node}")
            }
            Self::PodAntiAffinity(topology) => {
                format!("no pod matching its anti-affinity in the same {topology} as {node}")
            }
            Self::ExistingAntiAffinity(topology) => {
                format!("no pod whose anti-affinity excludes it in the same {topology} as {node}")
            }
            Self::TopologySpread { topology, skew, .. } => format!("maxSkew {skew} for {topology}"),
        }
    }
}

/// The message for a single node: `lacks memory: needs 512 MiB, 100 MiB of 2 GiB free`.
impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Insufficient {
                resource,
                need,
                free,
                allocatable,
            } => write!(
                f,
                "lacks {}: needs {}, {} of {} free",
                display_name(resource),
                format_amount(resource, *need),
                format_amount(resource, (*free).max(0)),
                format_amount(resource, *allocatable)
            ),
            Self::PodLimit { pods } => write!(f, "is at the pod limit ({pods} pods)"),
            Self::Platform(need) => write!(f, "has an unsupported platform (need {need})"),
            Self::PodAffinity(topology) => {
                write!(
                    f,
                    "does not match the pod's affinity rules (topology key {topology})"
                )
            }
            Self::PodAntiAffinity(topology) => write!(
                f,
                "does not match the pod's anti-affinity rules (topology key {topology})"
            ),
            Self::ExistingAntiAffinity(topology) => {
                write!(
                    f,
                    "conflicts with an existing pod's anti-affinity (topology key {topology})"
                )
            }
            Self::TopologySpread {
                topology,
                skew,
                max_skew,
            } => write!(
                f,
                "would violate the topology spread constraint on {topology}: skew {skew}, maxSkew {max_skew}"
            ),
            other => f.write_str(other.summarize(1).trim_start_matches("1 ")),
        }
    }
}

fn display_name(resource: &str) -> &str {
    match resource {
        "ephemeral-storage" => "disk",
        other => other,
    }
}

/// Formats a quantity: `512 MiB` for memory and disk, `1500m` for CPU, and a plain number otherwise.
fn format_amount(resource: &str, value: i64) -> String {
    match resource {
        "cpu" => match value % 1000 {
            0 => (value / 1000).to_string(),
            _ => format!("{value}m"),
        },
        "memory" | "ephemeral-storage" => {
            let text = format_bytes_binary(u64::try_from(value).unwrap_or(0));
            let unit = text
                .find(|c: char| c.is_ascii_alphabetic())
                .unwrap_or(text.len());
            format!("{} {}", &text[..unit], &text[unit..])
        }
        _ => value.to_string(),
    }
}
