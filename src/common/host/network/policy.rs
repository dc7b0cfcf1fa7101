//! Network policies, as a node enforces them for its own pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orc_base::subnet::{Address, Subnet};
use serde::{Deserialize, Serialize};

/// The policies of a node's pods.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Policies {
    /// The namespaces that have a policy.
    pub namespaces: BTreeSet<String>,
    /// All [`PodPolicy::proxied_ports`] of each namespace that has an internal route with access control.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub proxied_ports: BTreeMap<String, BTreeSet<u16>>,
    /// The pods of both kinds of namespace, by UID.
    pub pods: BTreeMap<String, PodPolicy>,
}

impl Policies {
    pub fn is_empty(&self) -> bool {
        self.namespaces.is_empty() && self.proxied_ports.is_empty()
    }

    /// Returns a pod's policy. A pod that is not known yet gets every restriction that its namespace may have.
    pub fn for_pod(&self, namespace: &str, uid: &str) -> PodPolicy {
        let unknown = || self.namespaces.contains(namespace).then(Vec::new);
        self.pods.get(uid).cloned().unwrap_or_else(|| PodPolicy {
            ingress: unknown(),
            egress: unknown(),
            proxied_ports: self
                .proxied_ports
                .get(namespace)
                .cloned()
                .unwrap_or_default(),
        })
    }
}

/// The connections allowed for a pod. `None` allows all.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PodPolicy {
    /// Rules for incoming connections.
    pub ingress: Option<Vec<AllowRule>>,
    /// Rules for outgoing connections.
    pub egress: Option<Vec<AllowRule>>,
    /// The TCP ports that other pods reach only through a proxy, which checks their callers.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub proxied_ports: BTreeSet<u16>,
}

/// One allow rule of a NetworkPolicy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowRule {
    pub peers: Peers,
    /// `None` allows any protocol and port.
    pub ports: Option<PortRange>,
    /// A range of IPv6 peers, which replaces `peers` for that family.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<IpBlock<Ipv6Addr>>,
}

impl AllowRule {
    /// Whether it covers this port of an IP protocol.
    pub fn has_port(&self, protocol: u8, port: u16) -> bool {
        self.ports.is_none_or(|ports| {
            ports.protocol == protocol && (ports.first..=ports.last).contains(&port)
        })
    }

    /// Whether it covers this peer. Pods are listed by their IPv4 address, which is `pod`.
    pub fn has_peer(&self, address: IpAddr, pod: Option<Ipv4Addr>) -> bool {
        match (&self.peers, &self.ipv6, address) {
            (_, Some(block), IpAddr::V6(address)) => block.contains(address),
            (Peers::Block(block), _, IpAddr::V4(address)) => block.contains(address),
            (Peers::Block(_), ..) => false,
            (Peers::Pods(pods), ..) => pod.is_some_and(|pod| pods.contains(&pod)),
            (Peers::Any, ..) => true,
        }
    }
}

/// The remote side of an allowed connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Peers {
    Any,
    /// Pods, by address.
    Pods(Vec<Ipv4Addr>),
    /// An `ipBlock`.
    Block(IpBlock),
}

/// A NetworkPolicy `ipBlock`. Each subnet is an address and a prefix length.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IpBlock<A = Ipv4Addr> {
    pub subnet: (A, u8),
    /// Subnets excluded from `subnet`.
    pub except: Vec<(A, u8)>,
}

impl<A: Address> IpBlock<A> {
    pub fn contains(&self, address: A) -> bool {
        let has = |&(network, prefix): &(A, u8)| {
            Subnet::containing(network, prefix).is_ok_and(|subnet| subnet.contains(address))
        };
        has(&self.subnet) && !self.except.iter().any(has)
    }
}

/// An inclusive port range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRange {
    /// An IP protocol number.
    pub protocol: u8,
    pub first: u16,
    pub last: u16,
}
