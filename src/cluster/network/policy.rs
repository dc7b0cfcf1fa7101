//! From NetworkPolicies to what each pod of this node may send and receive. Pure.

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddrV4};
use std::str::FromStr;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_base::subnet::split_cidr;
use orc_host::policy::{Allowed, Block, Peers, PodPolicy, Policies, Ports};
use orc_kube::kinds::POLICY_PEERS;
use orc_kube::selector;
use serde_json::json;

use crate::cache::Cache;
use crate::object::Facts;

/// The content of [`POLICY_PEERS`]. A key is the JSON of what was resolved, so an entry stays valid when other parts
/// of the policy change, and a peer that is not resolved yet allows nothing.
pub(crate) type Resolved = BTreeMap<String, Vec<String>>;

pub(crate) fn peer_key(peer: &NetworkPolicyPeer) -> String {
    json!(peer).to_string()
}

pub(crate) fn named_port_key(peers: &[NetworkPolicyPeer], port: &NetworkPolicyPort) -> String {
    json!([peers, port]).to_string()
}

pub(crate) fn protocol(port: &NetworkPolicyPort) -> &str {
    port.protocol.as_deref().unwrap_or("TCP")
}

/// `None` for a block of the other family.
pub(crate) fn block<A: FromStr>(given: &IPBlock) -> Option<Block<A>> {
    Some(Block {
        subnet: split_cidr(&given.cidr)?,
        except: given
            .except
            .iter()
            .flatten()
            .filter_map(|cidr| split_cidr(cidr))
            .collect(),
    })
}

/// The cache has the policies, and this node's pods.
pub(super) fn policies(cache: &Cache) -> Policies {
    let mut all = Policies::default();
    for policy in cache.policies.all() {
        if all.namespaces.insert(policy.namespace().to_owned()) {
            all.pods.extend(
                cache
                    .pods
                    .inside(policy.namespace())
                    .map(|pod| (pod.uid().to_owned(), PodPolicy::default())),
            );
        }
        add(cache, policy, &mut all.pods);
    }
    all
}

fn add(cache: &Cache, policy: &NetworkPolicy, pods: &mut BTreeMap<String, PodPolicy>) {
    let Some(spec) = &policy.spec else {
        return;
    };
    let resolved = policy
        .annotations()
        .get(POLICY_PEERS)
        .and_then(|text| serde_json::from_str(text).ok());
    let resolved: Resolved = resolved.unwrap_or_default();
    let has = |direction: &str| {
        spec.policy_types
            .iter()
            .flatten()
            .any(|one| one == direction)
    };
    let is_selected = |pod: &Pod| {
        spec.pod_selector
            .as_ref()
            .is_none_or(|own| selector::matches(own, pod.labels()))
    };
    for pod in cache
        .pods
        .inside(policy.namespace())
        .filter(|pod| is_selected(pod))
    {
        let own = pods.entry(pod.uid().to_owned()).or_default();
        if has("Ingress") {
            let rules = spec.ingress.iter().flatten().flat_map(|rule| {
                allowed(
                    &resolved,
                    rule.from.as_deref(),
                    rule.ports.as_deref(),
                    Some(pod),
                )
            });
            own.ingress.get_or_insert_default().extend(rules);
        }
        if has("Egress") {
            let rules = spec.egress.iter().flatten().flat_map(|rule| {
                allowed(&resolved, rule.to.as_deref(), rule.ports.as_deref(), None)
            });
            own.egress.get_or_insert_default().extend(rules);
        }
    }
}

/// What one rule allows. `destination` is the pod for an ingress rule.
fn allowed(
    resolved: &Resolved,
    peers: Option<&[NetworkPolicyPeer]>,
    ports: Option<&[NetworkPolicyPort]>,
    destination: Option<&Pod>,
) -> Vec<Allowed> {
    let (peers, ports) = (peers.unwrap_or_default(), ports.unwrap_or_default());
    let listed = |key: String| resolved.get(&key).into_iter().flatten();
    let mut others: Vec<(Peers, Option<Block<Ipv6Addr>>)> = peers
        .iter()
        .map(|peer| match &peer.ip_block {
            Some(given) => (
                block(given).map_or(Peers::Pods(Vec::new()), Peers::Block),
                block(given),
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
    others.extend(peers.is_empty().then_some((Peers::Any, None)));
    let with = |ports: Option<Ports>| {
        others.iter().map(move |(peers, ipv6)| Allowed {
            peers: peers.clone(),
            ipv6: ipv6.clone(),
            ports,
        })
    };
    let mut all: Vec<Allowed> = with(None).filter(|_| ports.is_empty()).collect();
    for port in ports {
        let range = |first: i32, last: i32| {
            let protocol = match protocol(port) {
                "UDP" => 17,
                "SCTP" => 132,
                _ => 6,
            };
            Some(Ports {
                protocol,
                first: first as u16,
                last: last as u16,
            })
        };
        match (&port.port, destination) {
            (None, _) => all.extend(with(range(0, 65_535))),
            (Some(IntOrString::Int(first)), _) => {
                all.extend(with(range(*first, port.end_port.unwrap_or(*first))));
            }
            (Some(IntOrString::String(name)), Some(pod)) => {
                all.extend(
                    crate::control::pods::named_port(pod, name, protocol(port))
                        .into_iter()
                        .flat_map(|number| with(range(number, number))),
                );
            }
            (Some(IntOrString::String(_)), None) => {
                let found = listed(named_port_key(peers, port))
                    .filter_map(|address| address.parse::<SocketAddrV4>().ok());
                all.extend(found.map(|to| Allowed {
                    peers: Peers::Pods(vec![*to.ip()]),
                    ipv6: None,
                    ports: range(to.port().into(), to.port().into()),
                }));
            }
        }
    }
    all
}
