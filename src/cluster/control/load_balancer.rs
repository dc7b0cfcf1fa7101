//! Gives a Service of the type LoadBalancer the addresses of the ready nodes, each of which then opens its ports.
//!
//! The addresses have `ipMode: Proxy`. A Service with a class, or with an address of another mode, is left to
//! another load balancer.

use k8s_openapi::api::core::v1::{Node, Service, ServiceSpec};
use orc_base::Time;
use orc_kube::node_keys::ADDRESS;
use serde_json::{Value, json};

use crate::cache::{Cache, Change};
use crate::control::Controller;
use crate::control::conditions::{Conditions, Says, is_node_ready};
use crate::object::Facts;
use crate::operation::{Action, Decision};
use crate::reference::{Kind, Ref};

const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const CONDITION: &str = "LoadBalancerReady";

/// The controller.
#[derive(Debug, Default)]
pub struct LoadBalancers;

/// The spec of a Service that orc balances.
fn balanced(service: &Service) -> Option<&ServiceSpec> {
    let spec = service.spec.as_ref().filter(|spec| {
        spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
    })?;
    let given = service
        .status
        .iter()
        .flat_map(|status| &status.load_balancer)
        .flat_map(|balancer| &balancer.ingress);
    given
        .flatten()
        .all(|ingress| ingress.ip_mode.as_deref() == Some("Proxy"))
        .then_some(spec)
}

impl Controller for LoadBalancers {
    fn name(&self) -> &'static str {
        "service-controller"
    }

    fn concerns(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        if ![Kind::of::<Service>(), Kind::of::<Node>()].contains(&change.target.kind) {
            return Vec::new();
        }
        let all = cache
            .services
            .all()
            .filter(|service| balanced(service).is_some());
        all.map(|service| Ref::to::<Service>(service.namespace(), service.name()))
            .collect()
    }

    fn decide(&self, cache: &Cache, me: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some((service, spec)) = cache
            .services
            .get(&me.namespace, &me.name)
            .and_then(|service| Some((service, balanced(service)?)))
        else {
            return decision;
        };
        let old = service.status.clone().unwrap_or_default();
        let mut conditions = Conditions::of(old.conditions.as_ref());
        let mut ingress = Vec::new();
        if let Some(message) = &obstacle(cache, service, spec) {
            conditions.set(
                Says {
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
                .filter(|node| is_node_ready(node) && !node.labels().contains_key(EXCLUDED));
            let addresses =
                nodes.filter_map(|node| Some(node.annotations().get(ADDRESS)?.rsplit_once(':')?.0));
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
                Action::status(me.clone(), &**service, status),
                "nodes or ports changed",
            );
        }
        decision
    }
}

/// Why a Service gets no addresses. Of two that want a port, the older one has it.
fn obstacle(cache: &Cache, service: &Service, spec: &ServiceSpec) -> Option<String> {
    if spec
        .load_balancer_source_ranges
        .as_ref()
        .is_some_and(|ranges| !ranges.is_empty())
    {
        return Some("spec.loadBalancerSourceRanges is not supported: use a NetworkPolicy with externalTrafficPolicy: Local".to_owned());
    }
    let age = |service: &Service| {
        (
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
        let is_older = balanced(other).is_some() && age(other) < age(service);
        for theirs in other.spec.iter().flat_map(|spec| &spec.ports).flatten() {
            let mut own = spec
                .ports
                .iter()
                .flatten()
                .filter(|own| own.protocol == theirs.protocol);
            if let Some(port) = own.find(|own| {
                theirs.node_port == Some(own.port) || is_older && theirs.port == own.port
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
