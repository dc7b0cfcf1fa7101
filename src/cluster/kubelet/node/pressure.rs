//! Evicts pods when the node runs out of memory or disk space: one at a time, and only if that can help.

use std::cmp::Reverse;

use k8s_openapi::api::core::v1::Pod;
use orc_base::units::format_bytes_binary;
use orc_base::{Kind, Result};
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter, RemoveOptions};
use orc_kube::kinds::POD;
use orc_kube::{FieldSelector, ListOptions, Scope};
use orc_reconcile::informer::into_cached_value;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods;
use orc_scheduler::PodInfo;

use crate::desired::DesiredPod;
use crate::node::limits::Resource;
use crate::shared::Shared;
use crate::{eviction, naming, reject};

/// The priority of `system-cluster-critical`. Static pods count as higher.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;
/// A pod that exceeds its request by less is not the cause, and not worth an outage.
const MIN_EXCESS_BYTES: u64 = 16 << 20;

/// A running pod's usage of one resource, in bytes.
#[derive(Debug, Clone, Copy)]
struct Usage {
    priority: i32,
    used: u64,
    requested: u64,
}

/// The index of the pod to evict, in the kubelet's order. None if evicting all would not free the `missing` bytes.
fn choose_victim(usages: &[Usage], missing: u64) -> Option<usize> {
    let excess = |usage: &Usage| usage.used.saturating_sub(usage.requested);
    let candidates = usages.iter().enumerate().filter(|(_, usage)| {
        usage.priority < CRITICAL_PRIORITY && excess(usage) >= MIN_EXCESS_BYTES
    });
    let total: u64 = candidates.clone().map(|(_, usage)| usage.used).sum();
    let (first, _) =
        candidates.min_by_key(|(_, usage)| (usage.priority, Reverse(excess(usage))))?;
    (1..=total).contains(&missing).then_some(first)
}

/// Evicts a pod if the node is below its threshold. Returns whether it did.
pub(crate) async fn evict(shared: &Shared, resource: Resource) -> Result<bool> {
    let host = &*shared.deps.host;
    let mut running = node_pods(shared).await?;
    running.retain(|desired| pods::is_active(&desired.pod));
    let mut usages = Vec::new();
    for desired in &running {
        usages.push(measure(host, desired, resource).await?);
    }
    let info = host.info().await?;
    let threshold = shared
        .deps
        .settings
        .limits
        .eviction_threshold(resource, &info);
    let Some(index) = choose_victim(&usages, threshold.saturating_sub(resource.free(&info))) else {
        return Ok(false);
    };
    let name = match resource {
        Resource::Memory => "memory",
        Resource::Disk => "ephemeral-storage",
    };
    let [threshold, free, used, requested] = [
        threshold,
        resource.free(&info),
        usages[index].used,
        usages[index].requested,
    ]
    .map(format_bytes_binary);
    let message = format!(
        "The node was low on resource: {name}. Threshold quantity: {threshold}, available: {free}. The pod was using {used}, request is {requested}."
    );
    let pod = &running[index].pod;
    reject::evict(shared, pod, &message).await?;
    tracing::warn!(pod = pod.name(), "evicted: {message}");
    Ok(true)
}

async fn measure(host: &dyn Host, desired: &DesiredPod, resource: Resource) -> Result<Usage> {
    let containers = containers(host, &desired.pod).await?;
    let pod_info = PodInfo::new(&desired.pod);
    let mut used = 0;
    let requested = match resource {
        Resource::Memory => {
            for container in &containers {
                // An exited container has no stats, and counts as zero.
                let stats = host.stats(&container.id).await.unwrap_or_default();
                used += stats
                    .memory_bytes
                    .unwrap_or(0)
                    .saturating_sub(stats.memory_inactive_file_bytes.unwrap_or(0));
            }
            pod_info.resources.memory_bytes
        }
        Resource::Disk => {
            let usage = eviction::disk_usage(host, desired, &containers).await?;
            used += usage
                .containers
                .iter()
                .map(|layer| layer.bytes)
                .sum::<u64>();
            used += usage
                .volumes
                .iter()
                .filter_map(|volume| volume.bytes)
                .sum::<u64>();
            pod_info.resources.disk_bytes
        }
    };
    Ok(Usage {
        priority: pod_info.priority,
        used,
        requested: requested.unsigned_abs(),
    })
}

/// Returns whether an evicted pod is still stopping. With `frees_disk`, removes the containers and `emptyDir`
/// volumes of those that have stopped.
pub(crate) async fn finish_evictions(shared: &Shared, frees_disk: bool) -> Result<bool> {
    let host = &*shared.deps.host;
    let ignore_not_found = |removed: Result<()>| match removed {
        Err(error) if error.kind() == Kind::NotFound => Ok(()),
        other => other,
    };
    let mut evicted = node_pods(shared).await?;
    evicted.retain(|desired| pods::is_evicted(&desired.pod));
    let mut is_stopping = false;
    for desired in evicted {
        let containers = containers(host, &desired.pod).await?;
        if containers
            .iter()
            .any(|container| container.state.is_running())
        {
            is_stopping = true;
        } else if frees_disk {
            for container in containers {
                ignore_not_found(
                    host.remove_container(&container.id, RemoveOptions::default())
                        .await,
                )?;
            }
            for volume in eviction::empty_dir_volumes(&desired) {
                ignore_not_found(host.remove_volume(&volume, false).await)?;
            }
        }
    }
    Ok(is_stopping)
}

async fn node_pods(shared: &Shared) -> Result<Vec<DesiredPod>> {
    let on_this_node = ListOptions {
        fields: FieldSelector::equal("spec.nodeName", &shared.deps.node),
        ..ListOptions::default()
    };
    let list = shared
        .deps
        .objects
        .list(&Scope::all(&POD), &on_this_node)
        .await?;
    list.items
        .into_iter()
        .map(|pod| DesiredPod::from_object(into_cached_value(pod)))
        .collect()
}

async fn containers(host: &dyn Host, pod: &Pod) -> Result<Vec<Container>> {
    host.list_containers(&ContainerFilter::labelled(naming::UID, pod.uid()))
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each pod is a tuple of priority, used MiB and requested MiB.
    fn victim(pods: &[(i32, u64, u64)], missing: u64) -> Option<usize> {
        let usages = pods.iter().map(|&(priority, used, requested)| Usage {
            priority,
            used: used << 20,
            requested: requested << 20,
        });
        choose_victim(&Vec::from_iter(usages), missing << 20)
    }

    #[test]
    fn evicts_by_priority_then_by_excess() {
        assert_eq!(victim(&[(0, 900, 800), (0, 200, 0)], 10), Some(1));
        assert_eq!(victim(&[(5, 900, 0), (0, 50, 0)], 10), Some(1));
        assert_eq!(victim(&[(0, 900, 900), (5, 50, 0)], 10), Some(1));
    }

    #[test]
    fn no_eviction_unless_it_helps() {
        assert_eq!(victim(&[(0, 900, 0)], 0), None);
        assert_eq!(victim(&[(0, 50, 0), (0, 40, 0)], 100), None);
        assert_eq!(victim(&[(0, 2, 0), (CRITICAL_PRIORITY, 900, 0)], 1), None);
    }
}
