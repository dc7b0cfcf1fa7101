//! Translates a container's requests and limits into cgroup settings and an OOM score.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use orc_base::{Context, Result};
use orc_host::container::Resources;
use orc_kube::Quantity;

use crate::desired::{DesiredPod, PodContainer};

/// The kernel's smallest quota is 1 ms per period of 100 ms.
const MIN_NANO_CPUS: u64 = 10_000_000;

/// A CPU request becomes CPU shares; without one, the container gets the engine's default weight. Limits that
/// are not enforced are added to `warnings`.
pub(crate) fn resources(container: &PodContainer, warnings: &mut Vec<String>) -> Result<Resources> {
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

/// The `oom_score_adj`: Guaranteed pods are killed last, BestEffort pods first, and Burstable pods by their
/// share of the node's memory (`k8s.io/kubernetes/pkg/kubelet/qos/policy.go`).
pub(crate) fn oom_score(
    desired: &DesiredPod,
    container: &PodContainer,
    memory_bytes: i64,
) -> Result<i32> {
    let requirements = container.spec.resources.as_ref();
    let requests = requirements.and_then(|requirements| requirements.requests.as_ref());
    Ok(match desired.status().qos_class.as_deref() {
        Some("Guaranteed") => -997,
        Some("Burstable") => {
            let memory = amount(requests, "memory")?.map_or(0, Quantity::value);
            let share = 1000_i64.saturating_mul(memory) / memory_bytes.max(1);
            i32::try_from((1000 - share).clamp(3, 999)).unwrap_or(999)
        }
        _ => 1000,
    })
}
