//! Translates a container's requests and limits into cgroup settings and an OOM score.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use orc_base::{Context, Result};
use orc_host::container::Resources;
use orc_kube::Quantity;
use orc_kube::resources::pod_total;
use serde_json::json;

use crate::desired::{DesiredPod, PodContainer, Role};

/// The kernel's smallest quota is 1 ms per period of 100 ms.
const MIN_NANO_CPUS: u64 = 10_000_000;
/// The engine's smallest memory limit.
const MIN_MEMORY_BYTES: u64 = 6 << 20;

/// The settings of a Kubernetes container. As with the kubelet's default, it may not exceed its limit by swapping.
pub(crate) fn resources(container: &PodContainer, warnings: &mut Vec<String>) -> Result<Resources> {
    let mut resources = task_resources(container, warnings)?;
    resources.memory_bytes = resources
        .memory_bytes
        .map(|bytes| bytes.max(MIN_MEMORY_BYTES));
    resources.memory_swap_bytes = resources.memory_bytes.map(u64::cast_signed);
    Ok(resources)
}

/// A CPU request becomes CPU shares; without one, the container gets the engine's default weight. Limits that
/// are not enforced are added to `warnings`.
pub(super) fn task_resources(
    container: &PodContainer,
    warnings: &mut Vec<String>,
) -> Result<Resources> {
    let requirements = container.spec.resources.as_ref();
    let limits = requirements.and_then(|requirements| requirements.limits.as_ref());
    for name in limits.into_iter().flat_map(BTreeMap::keys) {
        if !name.contains('/') && !matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") {
            warnings.push(format!(
                "container {}: the {name} limit is not enforced",
                container.name()
            ));
        }
    }
    cgroup_settings(requirements)
}

/// The settings of the pod's own cgroup, if it has pod-level resources.
pub(crate) fn pod_resources(desired: &DesiredPod) -> Result<Option<Box<Resources>>> {
    let resources = cgroup_settings(desired.spec().resources.as_ref())?;
    Ok((resources != Resources::default()).then(|| resources.into()))
}

fn cgroup_settings(requirements: Option<&ResourceRequirements>) -> Result<Resources> {
    let limits = requirements.and_then(|requirements| requirements.limits.as_ref());
    let requests = requirements.and_then(|requirements| requirements.requests.as_ref());
    let mut resources = Resources::default();
    if let Some(cpu) = amount(limits, "cpu")? {
        let nanos = u64::try_from(cpu.nanos()).ok().filter(|nanos| *nanos > 0);
        resources.nano_cpus = nanos.map(|nanos| nanos.max(MIN_NANO_CPUS));
    }
    if let Some(memory) = amount(limits, "memory")? {
        resources.memory_bytes = u64::try_from(memory.value())
            .ok()
            .filter(|bytes| *bytes > 0);
    }
    if let Some(cpu) = amount(requests, "cpu")? {
        let milli = u64::try_from(cpu.millis()).unwrap_or(0);
        resources.cpu_shares = Some((milli * 1024 / 1000).clamp(2, 262_144));
    }
    Ok(resources)
}

fn amount(amounts: Option<&BTreeMap<String, Text>>, name: &str) -> Result<Option<Quantity>> {
    let Some(text) = amounts.and_then(|amounts| amounts.get(name)) else {
        return Ok(None);
    };
    let amount: Result<Quantity> = text.0.parse();
    amount
        .context(|| format!("parse the {name} quantity"))
        .map(Some)
}

/// The memory that all containers of a pod may use together, unless one has no limit.
pub(super) fn pod_memory_limit(desired: &DesiredPod) -> Option<i64> {
    let is_limited = |requirements: &Option<ResourceRequirements>| {
        let limits = requirements.as_ref().and_then(|all| all.limits.as_ref());
        amount(limits, "memory").is_ok_and(|limit| limit.is_some_and(|limit| limit.value() > 0))
    };
    let mut containers = desired
        .init_containers()
        .chain(desired.with_role(Role::Main));
    let total = pod_total(&desired.object["spec"], "limits").remove("memory")?;
    (is_limited(&desired.spec().resources)
        || containers.all(|container| is_limited(&container.spec.resources)))
    .then(|| total.value())
}

/// The `oom_score_adj`: node-critical and Guaranteed pods are killed last, BestEffort pods first, and Burstable
/// pods by their share of the node's memory (`k8s.io/kubernetes/pkg/kubelet/qos/policy.go`).
pub(crate) fn oom_score(
    desired: &DesiredPod,
    container: &PodContainer,
    memory_bytes: i64,
) -> Result<i32> {
    let is_critical = desired.spec().priority_class_name.as_deref() == Some("system-node-critical");
    Ok(match desired.status().qos_class.as_deref() {
        _ if is_critical => -997,
        Some("Guaranteed") => -997,
        Some("Burstable") => {
            let share =
                1000_i64.saturating_mul(memory_share(desired, container)?) / memory_bytes.max(1);
            i32::try_from((1000 - share).clamp(3, 999)).unwrap_or(999)
        }
        _ => 1000,
    })
}

/// A container's memory request, plus an equal part of what the pod requests beyond its containers. A sidecar
/// has at least that of the smallest main container, so that it is not killed before all of them.
fn memory_share(desired: &DesiredPod, container: &PodContainer) -> Result<i64> {
    let request = |requirements: &Option<ResourceRequirements>| {
        let requests = requirements.as_ref().and_then(|all| all.requests.as_ref());
        amount(requests, "memory").map(|request| request.map_or(0, Quantity::value))
    };
    let mut bytes = request(&container.spec.resources)?;
    if container.role == Role::Sidecar {
        let main = desired.with_role(Role::Main);
        let smallest = main
            .filter_map(|main| request(&main.spec.resources).ok())
            .min();
        bytes = bytes.max(smallest.unwrap_or(0));
    }
    let spec = &desired.object["spec"];
    let containers =
        json!({ "initContainers": spec["initContainers"], "containers": spec["containers"] });
    let claimed = pod_total(&containers, "requests").remove("memory");
    let rest =
        request(&desired.spec().resources)?.saturating_sub(claimed.map_or(0, Quantity::value));
    let count = desired
        .init_containers()
        .chain(desired.with_role(Role::Main))
        .count();
    Ok(bytes.saturating_add(rest.max(0) / i64::try_from(count.max(1)).unwrap_or(1)))
}
