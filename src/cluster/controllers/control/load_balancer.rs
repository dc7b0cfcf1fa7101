//! Gives a Service of the type LoadBalancer the addresses of the ready nodes, each of which then opens its ports.
//!
//! The addresses have `ipMode: Proxy`. A Service with a class, or with an address of another mode, is left to
//! another load balancer. With a cloud provider, so is every Service.

use k8s_openapi::api::core::v1::{
    LoadBalancerIngress, Namespace, Node, Service, ServicePort, ServiceSpec,
};
use orc_base::Time;
use orc_kube::annotation::or_warn;
use orc_kube::node_keys::{ADDRESS, CLOUD_PROVIDER};
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::{ConditionUpdate, Conditions, is_node_ready};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::{Kind, Ref};
use orc_swarm::keys::PROXY_PORTS;
use serde_json::{Value, json};

use crate::control::Controller;

const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const SYSTEM_NAMESPACE: &str = "kube-system";
const CONDITION: &str = "LoadBalancerReady";

/// The controller for Services of type LoadBalancer.
#[derive(Debug, Default)]
pub struct LoadBalancerController;

fn addresses(service: &Service) -> impl Iterator<Item = &LoadBalancerIngress> {
    let balancers = service
        .status
        .iter()
        .flat_map(|status| &status.load_balancer);
    balancers.flat_map(|balancer| &balancer.ingress).flatten()
}

/// The Service's spec, if orc is its load balancer.
fn managed_spec(service: &Service) -> Option<&ServiceSpec> {
    let spec = service.spec.as_ref().filter(|spec| {
        spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
    })?;
    addresses(service)
        .all(|ingress| ingress.ip_mode.as_deref() == Some("Proxy"))
        .then_some(spec)
}

fn node_ip(node: &Node) -> Option<&str> {
    Some(node.annotations().get(ADDRESS.name)?.rsplit_once(':')?.0)
}

fn is_pending(service: &Service) -> bool {
    let mut conditions = service
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten();
    conditions.any(|condition| condition.type_ == CONDITION && condition.status == "False")
}

fn tcp_ports(service: &Service) -> impl Iterator<Item = &ServicePort> {
    let all = service.spec.iter().flat_map(|spec| &spec.ports).flatten();
    all.filter(|port| matches!(port.protocol.as_deref(), None | Some("TCP")))
}

/// Whether a Service holds this port on the nodes, or is about to.
pub fn holds_tcp_port(service: &Service, number: u16, has_cloud_provider: bool) -> bool {
    let (number, is_balanced) = (
        i32::from(number),
        !has_cloud_provider && managed_spec(service).is_some() && !is_pending(service),
    );
    tcp_ports(service)
        .any(|port| port.node_port == Some(number) || is_balanced && port.port == number)
}

/// The system component, if any, that uses this TCP port on the nodes.
fn system_owner(cache: &Cache, number: i32) -> Option<&'static str> {
    let is_same = |text: &str| text.parse() == Ok(number);
    let mut addresses = cache
        .nodes
        .all()
        .filter_map(|node| node.annotations().get(ADDRESS.name)?.rsplit_once(':'));
    if addresses.any(|(_, port)| is_same(port)) {
        return Some("the cluster");
    }
    let system = cache.namespaces.get("", SYSTEM_NAMESPACE)?;
    or_warn(PROXY_PORTS.get(&**system))?
        .contains(&number.try_into().ok()?)
        .then_some("the built-in proxy: see `orc route ls`")
}

impl Controller for LoadBalancerController {
    fn name(&self) -> &'static str {
        "service-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        if ![Kind::of::<Service>(), Kind::of::<Node>()].contains(&change.target.kind)
            && change.target != Ref::new::<Namespace>("", SYSTEM_NAMESPACE)
        {
            return Vec::new();
        }
        let all = cache
            .services
            .all()
            .filter(|service| managed_spec(service).is_some());
        all.map(|service| Ref::new::<Service>(service.namespace(), service.name()))
            .collect()
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some((service, spec)) = cache
            .services
            .get(&object_ref.namespace, &object_ref.name)
            .and_then(|service| Some((service, managed_spec(service)?)))
        else {
            return decision;
        };
        let old = service.status.clone().unwrap_or_default();
        let mut conditions = Conditions::new(old.conditions.as_ref());
        let mut ingress = Vec::new();
        if cache
            .nodes
            .all()
            .any(|node| node.annotations().contains_key(CLOUD_PROVIDER))
        {
            // Only a status from before the provider is withdrawn.
            let is_node = |entry: &LoadBalancerIngress| {
                cache
                    .nodes
                    .all()
                    .filter_map(|node| node_ip(node))
                    .any(|ip| entry.ip.as_deref() == Some(ip))
            };
            if !is_pending(service) && !addresses(service).any(is_node) {
                return decision;
            }
            conditions.remove(CONDITION);
        } else if let Some(message) = &unavailable_reason(cache, service, spec) {
            conditions.set(
                ConditionUpdate {
                    kind: CONDITION,
                    status: "False",
                    reason: "Unavailable",
                    message,
                },
                now,
            );
        } else {
            conditions.remove(CONDITION);
            let nodes = cache
                .nodes
                .all()
                .filter(|node| is_node_ready(node) && !node.labels().contains_key(EXCLUDE_LABEL));
            let addresses = nodes.filter_map(|node| node_ip(node));
            ingress.extend(addresses.map(|ip| json!({ "ip": ip, "ipMode": "Proxy" })));
        }
        let (ingress, conditions) = (
            if ingress.is_empty() {
                Value::Null
            } else {
                ingress.into()
            },
            conditions.to_json(),
        );
        let old = json!(old);
        if old["loadBalancer"]["ingress"] != ingress || old["conditions"] != conditions {
            let status =
                json!({ "loadBalancer": { "ingress": ingress }, "conditions": conditions });
            decision.push(
                Action::status(object_ref.clone(), &**service, status),
                "nodes or ports changed",
            );
        }
        decision
    }
}

/// Why a Service cannot get addresses. If two Services request a port, the current holder keeps it; otherwise
/// the older one wins.
fn unavailable_reason(cache: &Cache, service: &Service, spec: &ServiceSpec) -> Option<String> {
    if spec
        .load_balancer_source_ranges
        .as_ref()
        .is_some_and(|ranges| !ranges.is_empty())
    {
        return Some("spec.loadBalancerSourceRanges is not supported: use a NetworkPolicy with externalTrafficPolicy: Local".to_owned());
    }
    for port in tcp_ports(service) {
        if let Some(owner) = system_owner(cache, port.port) {
            return Some(format!(
                "port {} of the nodes is used by {owner}",
                port.port
            ));
        }
    }
    let rank = |service: &Service| {
        (
            is_pending(service),
            addresses(service).next().is_none(),
            service.created(),
            service.namespace().to_owned(),
            service.name().to_owned(),
        )
    };
    for other in cache
        .services
        .all()
        .filter(|other| other.uid() != service.uid())
    {
        let has_precedence = managed_spec(other).is_some() && rank(other) < rank(service);
        for other_port in other.spec.iter().flat_map(|spec| &spec.ports).flatten() {
            let mut own_port = spec
                .ports
                .iter()
                .flatten()
                .filter(|own_port| own_port.protocol == other_port.protocol);
            if let Some(port) = own_port.find(|own_port| {
                other_port.node_port == Some(own_port.port)
                    || has_precedence && other_port.port == own_port.port
            }) {
                return Some(format!(
                    "port {} of the nodes is used by service {}/{}",
                    port.port,
                    other.namespace(),
                    other.name()
                ));
            }
        }
    }
    None
}
