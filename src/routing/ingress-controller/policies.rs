//! Adds the NetworkPolicies that affect routes to the route table. Performs no I/O.
//!
//! Policies are sent together with the endpoints, so a proxy never has an endpoint without its policies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer};
use orc_base::subnet::{Subnet, split_cidr};
use orc_controllers::network::policy::{Rules, block, peer_selects, pod_address};
use orc_host::ingress::RouteReport;
use orc_host::ingress::policies::RoutePolicies;
use orc_host::ingress::table::{ListenerKind, RouteTable};
use orc_host::network::Protocol;
use orc_host::network::cluster::Ipv6Prefix;
use orc_host::network::policy::{AllowRule, Peers};
use orc_kube::json::{strings, text};
use orc_kube::selector::Labels;
use orc_reconcile::object::ResourceExt;
use serde::Deserialize as _;
use serde_json::Value;

/// Selectors see the proxy as a pod in this namespace with the label `PROXY_LABEL`.
const PROXY_NAMESPACE: &str = "kube-system";
const PROXY_LABEL: (&str, &str) = ("app.kubernetes.io/name", "orc-proxy");

/// The cached objects that route policies depend on.
#[derive(Default)]
pub(super) struct PolicyView {
    policies: BTreeMap<(String, String), NetworkPolicy>,
    /// Keyed by namespace and name.
    pods: BTreeMap<(String, String), Pod>,
    /// Pod subnets, keyed by node name.
    subnets: BTreeMap<String, Subnet>,
    ipv6: Option<Ipv6Prefix>,
    proxy_namespace: Labels,
    /// The last result and the endpoints it was compiled for. Cleared when an object changes.
    compiled: Option<(BTreeSet<SocketAddr>, RoutePolicies)>,
}

impl PolicyView {
    pub(super) fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// Must be called for every object. For a kind that only this view needs, returns whether the change is
    /// relevant; otherwise `None`.
    pub(super) fn set(&mut self, kind: &str, object: &Value) -> Option<bool> {
        let (metadata, spec) = (&object["metadata"], &object["spec"]);
        let key = (
            text(metadata, "namespace").to_owned(),
            text(metadata, "name").to_owned(),
        );
        let has_changed = match kind {
            "NetworkPolicy" => {
                self.policies
                    .insert(key, NetworkPolicy::deserialize(object).ok()?);
                true
            }
            "Pod" => {
                let pod = Pod::deserialize(object).ok()?;
                let is_same = |old: &Pod| {
                    (old.uid(), old.labels(), pod_address(old))
                        == (pod.uid(), pod.labels(), pod_address(&pod))
                };
                let has_changed = !self.pods.get(&key).is_some_and(is_same);
                self.pods.insert(key, pod);
                has_changed
            }
            "Node" => {
                if let Some((address, _)) =
                    strings(spec, "podCIDRs").find_map(split_cidr::<Ipv6Addr>)
                {
                    self.ipv6 = Some(Ipv6Prefix(
                        Subnet::containing(address, Ipv6Prefix::LENGTH)
                            .ok()?
                            .address(),
                    ));
                }
                let subnet = text(spec, "podCIDR").parse().ok()?;
                self.subnets.insert(key.1, subnet) != Some(subnet)
            }
            "Namespace" if key.1 == PROXY_NAMESPACE => {
                self.proxy_namespace = Labels::deserialize(&metadata["labels"]).unwrap_or_default();
                true
            }
            _ => false,
        };
        if has_changed {
            self.compiled = None;
        }
        matches!(kind, "NetworkPolicy" | "Pod").then_some(has_changed)
    }

    /// Returns whether the object was present.
    pub(super) fn remove(&mut self, kind: &str, namespace: &str, name: &str) -> bool {
        let key = (namespace.to_owned(), name.to_owned());
        let was_present = match kind {
            "NetworkPolicy" => self.policies.remove(&key).is_some(),
            "Pod" => self.pods.remove(&key).is_some(),
            "Node" => self.subnets.remove(name).is_some(),
            _ => false,
        };
        if was_present {
            self.compiled = None;
        }
        was_present
    }

    /// Adds the policies to the table, and reports public routes that no external client can reach.
    pub(super) fn apply(&mut self, table: &mut RouteTable, report: &mut RouteReport) {
        if self.is_empty() {
            return;
        }
        let endpoints: BTreeSet<_> = table
            .upstreams
            .values()
            .flat_map(|upstream| &upstream.endpoints)
            .copied()
            .collect();
        let policies = match self.compiled.take() {
            Some((compiled_for, policies)) if compiled_for == endpoints => policies,
            _ => self.compile(&endpoints),
        };
        // An EndpointSlice can arrive before its pod.
        let known: BTreeSet<_> = self.pods.values().filter_map(pod_address).collect();
        for upstream in table.upstreams.values_mut() {
            upstream.endpoints.retain(|endpoint| {
                policies
                    .pod_address(endpoint.ip())
                    .is_none_or(|pod| known.contains(&pod))
            });
        }
        report_unreachable(&policies, table, report);
        if !(policies.ingress.is_empty() && policies.egress.is_empty()) {
            table.policies = Some(policies.clone());
        }
        self.compiled = Some((endpoints, policies));
    }

    fn compile(&self, endpoints: &BTreeSet<SocketAddr>) -> RoutePolicies {
        let mut compiled = RoutePolicies {
            subnets: self.subnets.values().copied().collect(),
            ipv6: self.ipv6,
            ..RoutePolicies::default()
        };
        compiled.subnets.sort_by_key(|subnet| subnet.address());
        let mut by_pod = BTreeMap::<_, Vec<_>>::new();
        for &endpoint in endpoints {
            by_pod
                .entry(compiled.pod_address(endpoint.ip()))
                .or_default()
                .push(endpoint);
        }
        for ((namespace, _), policy) in &self.policies {
            let Some(rules) = Rules::from_policy(policy) else {
                continue;
            };
            let egress = rules
                .egress()
                .map(|allowed| intern(&mut compiled.rules, allowed));
            let pods = self
                .pods
                .range((namespace.clone(), String::new())..)
                .take_while(|(key, _)| key.0 == *namespace);
            for (_, pod) in pods.filter(|(_, pod)| rules.selects(pod)) {
                let Some(address) = pod_address(pod) else {
                    continue;
                };
                if let Some(index) = egress {
                    compiled.egress.entry(address).or_default().push(index);
                }
                if let Some(pod_endpoints) = by_pod.get(&Some(address))
                    && let Some(allowed) = rules.ingress(pod)
                {
                    compiled
                        .ingress
                        .entry(address)
                        .or_default()
                        .push(intern(&mut compiled.rules, allowed));
                    let open = rules.ingress_from(pod, |peer| self.is_proxy(policy, peer));
                    compiled
                        .public
                        .extend(pod_endpoints.iter().copied().filter(|endpoint| {
                            open.iter()
                                .any(|rule| rule.has_port(Protocol::Tcp.number(), endpoint.port()))
                        }));
                }
            }
        }
        compiled
    }

    fn is_proxy(&self, policy: &NetworkPolicy, peer: &NetworkPolicyPeer) -> bool {
        if let Some(ip_block) = &peer.ip_block {
            // In release 0.2.0, a policy could admit the proxy only by the nodes' overlay addresses.
            return block::<Ipv4Addr>(ip_block).is_some_and(|block| {
                let targets_node = |node: Ipv4Addr| {
                    block.contains(node) && (block.subnet.1 >= 16 || block.subnet.0 == node)
                };
                self.subnets
                    .values()
                    .any(|subnet| targets_node(subnet.address()))
            });
        }
        let labels = Labels::from([(PROXY_LABEL.0.into(), PROXY_LABEL.1.into())]);
        peer_selects(
            policy,
            peer,
            (PROXY_NAMESPACE, Some(&self.proxy_namespace)),
            &labels,
        )
    }
}

/// Returns the index of `allowed` in `rules`. Replicas are adjacent and have the same rules, so only the last
/// entry is compared.
fn intern(rules: &mut Vec<Vec<AllowRule>>, allowed: Vec<AllowRule>) -> usize {
    if rules.last() != Some(&allowed) {
        rules.push(allowed);
    }
    rules.len() - 1
}

fn report_unreachable(policies: &RoutePolicies, table: &RouteTable, report: &mut RouteReport) {
    let is_closed = |endpoint: &SocketAddr| {
        let indexes = policies
            .pod_address(endpoint.ip())
            .and_then(|pod| policies.ingress.get(&pod));
        !policies.public.contains(endpoint)
            && indexes.is_some_and(|indexes| {
                policies
                    .rules_for(indexes, endpoint.port())
                    .all(|rule| matches!(rule.peers, Peers::Pods(_)) && rule.ipv6.is_none())
            })
    };
    let public = table
        .routes
        .iter()
        .filter(|route| !matches!(route.matcher.listener, ListenerKind::Internal(_)));
    let closed = public.filter(|route| {
        let mut upstreams = route
            .backends
            .iter()
            .filter_map(|item| table.upstreams.get(&item.upstream));
        upstreams.any(|item| !item.endpoints.is_empty() && item.endpoints.iter().all(is_closed))
    });
    let names: BTreeSet<_> = closed.map(|route| &route.name).collect();
    let (key, value) = PROXY_LABEL;
    for route in report
        .routes
        .iter_mut()
        .filter(|route| names.contains(&route.name))
    {
        route.errors.push(format!("a NetworkPolicy refuses all outside clients: allow ingress from the pod label {key}={value} in namespace {PROXY_NAMESPACE}"));
    }
}
