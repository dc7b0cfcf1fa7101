//! Compiles NetworkPolicies into the allowed ingress and egress of each pod on this node. Performs no I/O.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::str::FromStr;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_base::subnet::split_cidr;
use orc_host::network::policy::{AllowRule, IpBlock, Peers, PodPolicy, Policies, PortRange};
use orc_kube::annotation::or_warn;
use orc_kube::kinds::POLICY_PEERS;
use orc_kube::selector::{self, Labels};
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use serde_json::json;

/// The content of the [`POLICY_PEERS`] annotation. Each key is the JSON of the resolved peer, so an entry
/// stays valid when other parts of the policy change, and a peer that is not resolved yet allows nothing.
pub(crate) type ResolvedPeers = BTreeMap<String, Vec<String>>;

pub(crate) fn peer_key(peer: &NetworkPolicyPeer) -> String {
    json!(peer).to_string()
}

pub(crate) fn named_port_key(peers: &[NetworkPolicyPeer], port: &NetworkPolicyPort) -> String {
    json!([peers, port]).to_string()
}

pub(crate) fn protocol(port: &NetworkPolicyPort) -> &str {
    port.protocol.as_deref().unwrap_or("TCP")
}

/// Returns `None` for a block of the other IP family.
pub fn block<A: FromStr>(ip_block: &IPBlock) -> Option<IpBlock<A>> {
    Some(IpBlock {
        subnet: split_cidr(&ip_block.cidr)?,
        except: ip_block
            .except
            .iter()
            .flatten()
            .filter_map(|cidr| split_cidr(cidr))
            .collect(),
    })
}

/// `cache` must contain the policies and this node's pods.
pub(super) fn policies(cache: &Cache) -> Policies {
    let mut all = Policies::default();
    for policy in cache.network_policies.all() {
        if all.namespaces.insert(policy.namespace().to_owned()) {
            all.pods.extend(
                cache
                    .pods
                    .in_namespace(policy.namespace())
                    .map(|pod| (pod.uid().to_owned(), PodPolicy::default())),
            );
        }
        add(cache, policy, &mut all.pods);
    }
    all
}

fn add(cache: &Cache, policy: &NetworkPolicy, pods: &mut BTreeMap<String, PodPolicy>) {
    let Some(rules) = Rules::from_policy(policy) else {
        return;
    };
    for pod in cache
        .pods
        .in_namespace(policy.namespace())
        .filter(|pod| rules.selects(pod))
    {
        let pod_policy = pods.entry(pod.uid().to_owned()).or_default();
        if let Some(allowed) = rules.ingress(pod) {
            pod_policy.ingress.get_or_insert_default().extend(allowed);
        }
        if let Some(allowed) = rules.egress() {
            pod_policy.egress.get_or_insert_default().extend(allowed);
        }
    }
}

/// One policy with its resolved peers.
pub struct Rules<'a> {
    spec: &'a NetworkPolicySpec,
    resolved: ResolvedPeers,
}

impl<'a> Rules<'a> {
    pub fn from_policy(policy: &'a NetworkPolicy) -> Option<Self> {
        Some(Self {
            spec: policy.spec.as_ref()?,
            resolved: or_warn(POLICY_PEERS.get(policy)).unwrap_or_default(),
        })
    }

    /// `pod` must be in the policy's namespace.
    pub fn selects(&self, pod: &Pod) -> bool {
        self.spec
            .pod_selector
            .as_ref()
            .is_none_or(|label_selector| selector::matches(label_selector, pod.labels()))
    }

    /// Returns `None` if the policy does not isolate ingress.
    pub fn ingress(&self, pod: &Pod) -> Option<Vec<AllowRule>> {
        self.has_policy_type("Ingress")
            .then(|| self.ingress_from(pod, |_| true))
    }

    /// The traffic allowed by the ingress rules that have no peers, or a peer that passes `filter`.
    pub fn ingress_from(
        &self,
        pod: &Pod,
        filter: impl Fn(&NetworkPolicyPeer) -> bool,
    ) -> Vec<AllowRule> {
        let rules = self.spec.ingress.iter().flatten();
        rules
            .filter(|rule| {
                rule.from
                    .as_ref()
                    .is_none_or(|peers| peers.is_empty() || peers.iter().any(&filter))
            })
            .flat_map(|rule| {
                allowed(
                    &self.resolved,
                    rule.from.as_deref(),
                    rule.ports.as_deref(),
                    Some(pod),
                )
            })
            .collect()
    }

    /// Returns `None` if the policy does not isolate egress.
    pub fn egress(&self) -> Option<Vec<AllowRule>> {
        let rules = self.spec.egress.iter().flatten();
        let all = rules.flat_map(|rule| {
            allowed(
                &self.resolved,
                rule.to.as_deref(),
                rule.ports.as_deref(),
                None,
            )
        });
        self.has_policy_type("Egress").then(|| all.collect())
    }

    fn has_policy_type(&self, direction: &str) -> bool {
        self.spec
            .policy_types
            .iter()
            .flatten()
            .any(|policy_type| policy_type == direction)
    }
}

/// The IP address that identifies a pod in policies. `None` for terminated and host-network pods.
pub fn pod_address(pod: &Pod) -> Option<Ipv4Addr> {
    let has_own_ip =
        !orc_reconcile::pods::is_terminated(pod) && pod.spec.as_ref()?.host_network != Some(true);
    pod.status
        .as_ref()?
        .pod_ip
        .as_ref()?
        .parse()
        .ok()
        .filter(|_| has_own_ip)
}

/// Whether the selectors of a peer in `policy` match a pod with these labels, in a namespace with this name and labels.
pub fn peer_selects(
    policy: &NetworkPolicy,
    peer: &NetworkPolicyPeer,
    namespace: (&str, Option<&Labels>),
    labels: &Labels,
) -> bool {
    let has_namespace = match &peer.namespace_selector {
        Some(label_selector) => namespace
            .1
            .is_some_and(|labels| selector::matches(label_selector, labels)),
        None => namespace.0 == policy.namespace(),
    };
    has_namespace
        && peer
            .pod_selector
            .as_ref()
            .is_none_or(|label_selector| selector::matches(label_selector, labels))
}

/// The traffic that one rule allows. For an ingress rule, `destination` is the selected pod.
fn allowed(
    resolved: &ResolvedPeers,
    peers: Option<&[NetworkPolicyPeer]>,
    ports: Option<&[NetworkPolicyPort]>,
    destination: Option<&Pod>,
) -> Vec<AllowRule> {
    let (peers, ports) = (peers.unwrap_or_default(), ports.unwrap_or_default());
    let listed = |key: String| resolved.get(&key).into_iter().flatten();
    let mut resolved_peers: Vec<(Peers, Option<IpBlock<Ipv6Addr>>)> = peers
        .iter()
        .map(|peer| match &peer.ip_block {
            Some(ip_block) => (
                block(ip_block).map_or(Peers::Pods(Vec::new()), Peers::Block),
                block(ip_block),
            ),
            None => (
                Peers::Pods(
                    listed(peer_key(peer))
                        .filter_map(|address| address.parse().ok())
                        .collect(),
                ),
                None,
            ),
        })
        .collect();
    resolved_peers.extend(peers.is_empty().then_some((Peers::Any, None)));
    let with_ports = |ports: Option<PortRange>| {
        resolved_peers.iter().map(move |(peers, ipv6)| AllowRule {
            peers: peers.clone(),
            ipv6: ipv6.clone(),
            ports,
        })
    };
    let mut all: Vec<AllowRule> = with_ports(None).filter(|_| ports.is_empty()).collect();
    for port in ports {
        let range = |first: i32, last: i32| {
            let protocol = match protocol(port) {
                "UDP" => 17,
                "SCTP" => 132,
                _ => 6,
            };
            Some(PortRange {
                protocol,
                first: first as u16,
                last: last as u16,
            })
        };
        match (&port.port, destination) {
            (None, _) => all.extend(with_ports(range(0, 65_535))),
            (Some(IntOrString::Int(first)), _) => {
                all.extend(with_ports(range(*first, port.end_port.unwrap_or(*first))));
            }
            (Some(IntOrString::String(name)), Some(pod)) => {
                all.extend(
                    orc_reconcile::pods::named_port(pod, name, protocol(port))
                        .into_iter()
                        .flat_map(|number| with_ports(range(number, number))),
                );
            }
            (Some(IntOrString::String(_)), None) => {
                let found = listed(named_port_key(peers, port))
                    .filter_map(|address| address.parse::<SocketAddrV4>().ok());
                all.extend(found.map(|to| AllowRule {
                    peers: Peers::Pods(vec![*to.ip()]),
                    ipv6: None,
                    ports: range(to.port().into(), to.port().into()),
                }));
            }
        }
    }
    all
}
