//! Finds the ports of this node's pods that internal routes protect. Performs no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, Service};
use orc_host::ingress::settings::{ROUTE, RouteSettings};
use orc_host::network::policy::Policies;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_swarm::names;

use crate::control::service::{protocol, selects_pod, target_port};

/// For the namespace and name of each Service with such routes, the services and ports whose callers they check.
#[derive(Default)]
pub(super) struct ProtectedCalls(BTreeMap<(String, String), Vec<(String, u16)>>);

impl ProtectedCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the change of a Service, and returns whether that protects a port.
    pub(super) fn update(&mut self, Change { target, after, .. }: &Change) -> bool {
        let routes = after.as_deref().and_then(|metadata| {
            let value = orc_kube::json::from_yaml(metadata.annotations().get(ROUTE)?).ok()?;
            RouteSettings::parse_all(&value).ok()
        });
        let calls = Vec::from_iter(routes.iter().flatten().filter_map(|route| {
            let called = route.intercepted_service(&target.name)?;
            (route.allow.is_some() || route.is_protected())
                .then_some((called.to_owned(), route.port?.0))
        }));
        let key = (target.namespace.clone(), target.name.clone());
        let protects = !calls.is_empty();
        if protects {
            self.0.insert(key, calls);
        } else {
            self.0.remove(&key);
        }
        protects
    }

    /// `cache` must contain the Services and this node's pods.
    pub(super) fn add_to(&self, policies: &mut Policies, cache: &Cache) {
        for ((namespace, _), calls) in &self.0 {
            let find = |name: String| cache.services.get(namespace, &name);
            for (name, port) in calls {
                let Some(service) = find(names::hashed(name)).or(find(names::label(name))) else {
                    continue;
                };
                let all = policies.proxied_ports.entry(namespace.clone()).or_default();
                all.extend(pod_port(service, *port, None));
                for pod in cache.pods.in_namespace(namespace) {
                    let policy = policies.pods.entry(pod.uid().to_owned()).or_default();
                    if selects_pod(service, pod.labels()) {
                        policy
                            .proxied_ports
                            .extend(pod_port(service, *port, Some(pod)));
                    }
                }
            }
        }
    }
}

/// A Service without ports accepts any.
fn pod_port(service: &Service, number: u16, pod: Option<&Pod>) -> Option<u16> {
    let ports = service.spec.as_ref()?.ports.as_deref().unwrap_or_default();
    if ports.is_empty() {
        return Some(number);
    }
    let mut tcp = ports.iter().filter(|port| protocol(port) == "TCP");
    let port = tcp.find(|port| port.port == i32::from(number))?;
    target_port(port, pod)?.try_into().ok()
}
