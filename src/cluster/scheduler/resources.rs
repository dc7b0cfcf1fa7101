//! Resource quantities: what nodes can allocate and what pods request.
//!
//! CPU is in millicores, memory and disk are in bytes, and all other resources are counts by name. Sums
//! saturate instead of wrapping.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, PodSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// An amount of each resource.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resources {
    pub cpu_milli: i64,
    pub memory_bytes: i64,
    /// Bytes of local disk (`ephemeral-storage`).
    pub disk_bytes: i64,
    /// Extended resources by name, such as `example.com/gpu`.
    pub extended: BTreeMap<String, i64>,
}

impl Resources {
    /// Parses a Kubernetes resource list. `pods` is tracked separately.
    pub fn parse(map: Option<&BTreeMap<String, Quantity>>) -> Self {
        let mut resources = Self::default();
        for (name, quantity) in map.into_iter().flatten() {
            // An invalid quantity counts as zero. The API server has already rejected it.
            let quantity: Option<orc_kube::Quantity> = quantity.0.parse().ok();
            let units = || quantity.map_or(0, orc_kube::Quantity::value).max(0);
            match name.as_str() {
                "cpu" => {
                    resources.cpu_milli = quantity.map_or(0, orc_kube::Quantity::millis).max(0);
                }
                "memory" => resources.memory_bytes = units(),
                "ephemeral-storage" => resources.disk_bytes = units(),
                "pods" => {}
                _ => {
                    resources.extended.insert(name.clone(), units());
                }
            }
        }
        resources
    }

    /// A pod's effective requests: the larger of its containers' sum and its most demanding init step, plus
    /// its overhead. Restartable init containers (sidecars) run alongside everything that starts after them.
    pub fn pod_requests(spec: &PodSpec) -> Self {
        let mut total = Self::default();
        let mut peak = Self::default();
        for container in spec.init_containers.iter().flatten() {
            let requests = Self::container_requests(container);
            if container.restart_policy.as_deref() == Some("Always") {
                total.add(&requests);
                peak.max_with(&total);
            } else {
                let mut step = total.clone();
                step.add(&requests);
                peak.max_with(&step);
            }
        }
        for container in &spec.containers {
            total.add(&Self::container_requests(container));
        }
        total.max_with(&peak);
        // Pod-level requests replace those of the containers, and are never lower.
        total.max_with(&Self::parse(
            spec.resources
                .as_ref()
                .and_then(|resources| resources.requests.as_ref()),
        ));
        total.add(&Self::parse(spec.overhead.as_ref()));
        total
    }

    /// A container's requests. A resource without a request uses its limit.
    fn container_requests(container: &Container) -> Self {
        let requirements = container.resources.as_ref();
        let mut resources =
            Self::parse(requirements.and_then(|requirements| requirements.limits.as_ref()));
        let requests = requirements.and_then(|requirements| requirements.requests.as_ref());
        let requested = Self::parse(requests);
        for name in requests.into_iter().flat_map(BTreeMap::keys) {
            match name.as_str() {
                "cpu" => resources.cpu_milli = requested.cpu_milli,
                "memory" => resources.memory_bytes = requested.memory_bytes,
                "ephemeral-storage" => resources.disk_bytes = requested.disk_bytes,
                other => {
                    let amount = requested.extended.get(other).copied().unwrap_or(0);
                    resources.extended.insert(other.to_owned(), amount);
                }
            }
        }
        resources
    }

    pub fn add(&mut self, other: &Self) {
        self.combine(other, i64::saturating_add);
    }

    pub(crate) fn subtract(&mut self, other: &Self) {
        self.combine(other, i64::saturating_sub);
    }

    /// Takes the maximum of each resource.
    fn max_with(&mut self, other: &Self) {
        self.combine(other, i64::max);
    }

    fn combine(&mut self, other: &Self, op: fn(i64, i64) -> i64) {
        self.cpu_milli = op(self.cpu_milli, other.cpu_milli);
        self.memory_bytes = op(self.memory_bytes, other.memory_bytes);
        self.disk_bytes = op(self.disk_bytes, other.disk_bytes);
        for (name, amount) in &other.extended {
            let value = self.extended.entry(name.clone()).or_default();
            *value = op(*value, *amount);
        }
    }
}
