//! Resolves the selectors in NetworkPolicies to pod addresses. Nodes cannot do that themselves, because they
//! may not read each other's pods.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use orc_base::Time;
use orc_kube::kinds::POLICY_PEERS;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use serde_json::json;

use crate::control::Controller;
use crate::network::policy::{
    ResolvedPeers, block, named_port_key, peer_key, peer_selects, pod_address, protocol,
};

/// Writes the resolved addresses to an annotation of each NetworkPolicy.
#[derive(Debug, Default)]
pub struct PolicyPeersController;

impl Controller for PolicyPeersController {
    fn name(&self) -> &'static str {
        "network-policy-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let target = &change.target;
        if target.kind == Kind::of::<NetworkPolicy>() {
            return vec![target.clone()];
        }
        if ![Kind::of::<Pod>(), Kind::of::<Namespace>()].contains(&target.kind) {
            return Vec::new();
        }
        cache
            .network_policies
            .all()
            .map(|policy| Ref::new::<NetworkPolicy>(policy.namespace(), policy.name()))
            .collect()
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        if let Some(policy) = cache
            .network_policies
            .get(&object_ref.namespace, &object_ref.name)
        {
            let resolved = resolve(cache, policy);
            let text = (!resolved.is_empty()).then(|| json!(resolved).to_string());
            if text.as_ref() != policy.annotations().get(POLICY_PEERS.name) {
                let patch = json!({ "metadata": { "annotations": { POLICY_PEERS: text } } });
                decision.push(
                    Action::patch(object_ref.clone(), &**policy, patch),
                    "peers changed",
                );
            }
        }
        decision
    }
}

fn resolve(cache: &Cache, policy: &NetworkPolicy) -> ResolvedPeers {
    let Some(spec) = &policy.spec else {
        return ResolvedPeers::new();
    };
    let mut resolved = BTreeMap::new();
    let peers = spec
        .ingress
        .iter()
        .flatten()
        .flat_map(|rule| &rule.from)
        .chain(spec.egress.iter().flatten().flat_map(|rule| &rule.to));
    for peer in peers.flatten().filter(|peer| peer.ip_block.is_none()) {
        let selected = selected(cache, policy, std::slice::from_ref(peer));
        resolved.insert(
            peer_key(peer),
            selected.map(|(_, address)| address.to_string()).collect(),
        );
    }
    // A named port in an egress rule refers to the destination pod's port.
    for rule in spec.egress.iter().flatten() {
        let peers = rule.to.as_deref().unwrap_or_default();
        for port in rule.ports.iter().flatten() {
            if let Some(IntOrString::String(name)) = &port.port {
                let found = selected(cache, policy, peers).filter_map(|(pod, address)| {
                    Some(format!(
                        "{address}:{}",
                        pods::named_port(pod, name, protocol(port))?
                    ))
                });
                resolved.insert(named_port_key(peers, port), found.collect());
            }
        }
    }
    resolved
}

/// The pods that any of the peers selects, or all pods if there are no peers.
fn selected<'c>(
    cache: &'c Cache,
    policy: &'c NetworkPolicy,
    peers: &'c [NetworkPolicyPeer],
) -> impl Iterator<Item = (&'c Pod, Ipv4Addr)> {
    let selects = move |peer: &NetworkPolicyPeer, pod: &Pod, address: Ipv4Addr| {
        if let Some(ip_block) = &peer.ip_block {
            return block::<Ipv4Addr>(ip_block).is_some_and(|block| block.contains(address));
        }
        let namespace = peer
            .namespace_selector
            .as_ref()
            .and_then(|_| cache.namespaces.get("", pod.namespace()));
        peer_selects(
            policy,
            peer,
            (pod.namespace(), namespace.map(|found| found.labels())),
            pod.labels(),
        )
    };
    cache.pods.all().filter_map(move |pod| {
        let address = pod_address(pod)?;
        (peers.is_empty() || peers.iter().any(|peer| selects(peer, pod, address)))
            .then_some((&**pod, address))
    })
}
