//! Evicts pods that use more disk than their `ephemeral-storage` limits or an `emptyDir.sizeLimit` allow.
//!
//! A pod is evicted by giving it the phase `Failed`; its worker then stops it. Logs are not counted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use orc_base::duty::Duty;
use orc_base::{Context as _, Result};
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};
use orc_host::network::cluster::{POD_CONTAINER, POD_UID};
use orc_host::storage::{DiskUsage, UsageQuery};
use orc_kube::Quantity;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods::EVICTED;
use parking_lot::{Mutex, MutexGuard};

use crate::desired::{DesiredPod, PodContainer, Role};
use crate::shared::Shared;
use crate::{naming, reject};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

type PodsByName = BTreeMap<(String, String), Arc<DesiredPod>>;

/// The running pods that have a limit, by namespace and name.
#[derive(Default)]
pub(crate) struct DiskLimitedPods(Mutex<PodsByName>);

impl DiskLimitedPods {
    pub(crate) fn update(&self, name: &(String, String), desired: &Arc<DesiredPod>) {
        let has_limit = desired
            .containers
            .iter()
            .any(|pod_container| storage_limit(pod_container).is_some())
            || empty_dirs(desired).any(|(_, limit)| limit.is_some());
        if has_limit && desired.phase() == "Running" {
            self.lock().insert(name.clone(), desired.clone());
        } else {
            self.lock().remove(name);
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, PodsByName> {
        self.0.lock()
    }
}

/// Never returns.
pub(crate) async fn enforce(shared: Arc<Shared>, limited: Arc<DiskLimitedPods>) {
    let check_all = || async {
        let all: Vec<_> = limited.lock().values().cloned().collect();
        let mut result = Ok(());
        for desired in all {
            let checked = check(&shared, &desired).await;
            result = result.and(checked.context(|| format!("check pod {}", desired.pod.name())));
        }
        result
    };
    Duty::new("disk-limits", CHECK_INTERVAL)
        .repeat(check_all)
        .await;
}

async fn check(shared: &Shared, desired: &DesiredPod) -> Result<()> {
    let Some(message) = exceeded_limit(&*shared.deps.host, desired).await? else {
        return Ok(());
    };
    reject::fail(shared, &desired.pod, EVICTED, &message).await
}

/// The kubelet's eviction message for the limit that the pod exceeds, if any.
async fn exceeded_limit(host: &dyn Host, desired: &DesiredPod) -> Result<Option<String>> {
    let uid = desired.pod.uid();
    let filter = ContainerFilter {
        labels: vec![(POD_UID.to_owned(), Some(uid.to_owned()))],
        ..ContainerFilter::default()
    };
    let running = host.list_containers(&filter).await?;
    let usage = disk_usage(host, desired, &running).await?;
    let mut total = 0;
    for (name, limit) in empty_dirs(desired) {
        let volume = usage
            .volumes
            .iter()
            .find(|volume| volume.name == naming::volume_name(uid, name));
        let used = volume.and_then(|volume| volume.bytes).unwrap_or_default();
        total += used;
        if let Some(limit) = limit.filter(|limit| used > bytes(limit)) {
            return Ok(Some(format!(
                "Usage of EmptyDir volume {name:?} exceeds the limit {:?}.",
                limit.0
            )));
        }
    }
    for container in &running {
        let layer = usage
            .containers
            .iter()
            .find(|layer| layer.id == container.id.as_str());
        let used = layer.map_or(0, |layer| layer.bytes);
        total += used;
        let name = container
            .spec
            .labels
            .get(POD_CONTAINER)
            .map_or("", String::as_str);
        let pod_container = desired
            .containers
            .iter()
            .find(|pod_container| pod_container.name() == name);
        if let Some(limit) = pod_container
            .and_then(storage_limit)
            .filter(|limit| used > bytes(limit))
        {
            return Ok(Some(format!(
                "Container {name} exceeded its local ephemeral storage limit {:?}.",
                limit.0
            )));
        }
    }
    let sum = |role| {
        desired
            .with_role(role)
            .filter_map(storage_limit)
            .map(bytes)
            .fold(0, u64::saturating_add)
    };
    let init = desired
        .with_role(Role::Init)
        .filter_map(storage_limit)
        .map(bytes);
    let pod_limit = init.fold(sum(Role::Main).saturating_add(sum(Role::Sidecar)), u64::max);
    Ok((pod_limit > 0 && total > pod_limit).then(|| {
        format!(
            "Pod ephemeral local storage usage exceeds the total limit of containers {pod_limit}."
        )
    }))
}

/// The writable layers of a pod's `containers`, and its `emptyDir` volumes.
pub(crate) async fn disk_usage(
    host: &dyn Host,
    desired: &DesiredPod,
    containers: &[Container],
) -> Result<DiskUsage> {
    let only_volumes = empty_dir_volumes(desired);
    let scope = UsageQuery {
        containers: !containers.is_empty(),
        only_containers: containers
            .iter()
            .map(|container| container.id.clone())
            .collect(),
        volumes: !only_volumes.is_empty(),
        only_volumes,
        ..UsageQuery::default()
    };
    host.disk_usage(&scope).await
}

/// The engine's names for the `emptyDir` volumes on disk.
pub(crate) fn empty_dir_volumes(desired: &DesiredPod) -> Vec<String> {
    empty_dirs(desired)
        .map(|(name, _)| naming::volume_name(desired.pod.uid(), name))
        .collect()
}

fn storage_limit(pod_container: &PodContainer) -> Option<&Text> {
    let limits = pod_container.spec.resources.as_ref()?.limits.as_ref()?;
    limits
        .get("ephemeral-storage")
        .filter(|limit| bytes(limit) > 0)
}

/// The names and limits of the `emptyDir` volumes on disk.
fn empty_dirs(desired: &DesiredPod) -> impl Iterator<Item = (&str, Option<&Text>)> {
    desired
        .spec()
        .volumes
        .iter()
        .flatten()
        .filter_map(|volume| {
            let empty = volume
                .empty_dir
                .as_ref()
                .filter(|empty| empty.medium.as_deref().is_none_or(str::is_empty))?;
            Some((
                volume.name.as_str(),
                empty.size_limit.as_ref().filter(|limit| bytes(limit) > 0),
            ))
        })
}

fn bytes(limit: &Text) -> u64 {
    limit
        .0
        .parse()
        .map_or(0, |limit: Quantity| limit.value().unsigned_abs())
}
