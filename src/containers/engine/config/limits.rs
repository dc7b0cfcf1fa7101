//! Checks a container's resource limits against the host, and updates them while the container runs.
//!
//! An update is persisted after the kernel has accepted it and before its event is emitted. If the kernel
//! rejects a limit, the old limits are restored.

use std::sync::Arc;

use orc_base::{Context, Error, Id, Result};
use orc_host::container::update::ContainerUpdate;
use orc_host::container::{ContainerSpec, Resources};
use orc_runtime::spec::BlockDevices;

use crate::config::devices;
use crate::config::translate;
use crate::config::validate::validate;
use crate::container::handle::ContainerHandle;
use crate::core::{Core, blocking, relative_parent};
use crate::state::records::ContainerRecord;

/// Returns a warning for each requested limit that this host cannot enforce.
pub(crate) fn warnings(core: &Core, spec: &ContainerSpec) -> Result<Vec<String>> {
    let resources = &spec.resources;
    check_online("CPUs", "cpu", resources.cpuset_cpus.as_deref())?;
    check_online("memory nodes", "node", resources.cpuset_mems.as_deref())?;
    let mut warnings = Vec::new();
    if let Some(parent) = spec
        .cgroup_parent
        .as_deref()
        .filter(|path| is_outside_orc_cgroup(core, path))
    {
        warnings.push(format!(
            "cgroup parent {parent} is treated as relative to orc's cgroup: the container is placed in {}/{}",
            core.cgroup_parent,
            relative_parent(&core.cgroup_parent, parent)
        ));
    }
    let devices = devices::block_devices(&resources.block_io)?;
    let cgroup = core
        .runtime
        .cgroup(&format!("{}/limits", core.cgroup_parent))?;
    cgroup.check_delegated(resources, &devices)?;
    if uses_optional_limits(resources) {
        warnings.extend(cgroup.unsupported_limits(
            &translate::resources(resources, &core.host_limits),
            &devices,
        )?);
    }
    Ok(warnings)
}

/// Rejects a cpuset that the kernel would reject at start, with Docker's error message.
fn check_online(description: &str, device: &str, cpuset: Option<&str>) -> Result<()> {
    let Some(cpuset) = cpuset.filter(|list| !list.is_empty()) else {
        return Ok(());
    };
    // A kernel without NUMA lacks this file and has a single node.
    let online = std::fs::read_to_string(format!("/sys/devices/system/{device}/online"));
    let online = online.as_deref().map_or("0", str::trim);
    let range = |text: &str| -> Option<(u32, u32)> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some((first.parse().ok()?, last.parse().ok()?))
    };
    let is_online = |(first, last)| {
        let mut ranges = online.split(',').filter_map(range);
        ranges.any(|(low, high)| low <= first && first <= last && last <= high)
    };
    if cpuset
        .split_terminator(',')
        .all(|text| range(text).is_some_and(is_online))
    {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "Requested {description} are not available - requested {cpuset}, available: {online}"
    )))
}

fn is_outside_orc_cgroup(core: &Core, path: &str) -> bool {
    path.starts_with('/') && !path.starts_with(&core.cgroup_parent)
}

/// Whether any limit is set that some kernels do not support.
fn uses_optional_limits(resources: &Resources) -> bool {
    resources.memory_reservation_bytes.is_some()
        || resources.memory_swappiness.is_some()
        || resources.oom_kill_disable == Some(true)
        || resources.cpu_realtime_period_us.is_some()
        || resources.cpu_realtime_runtime_us.is_some()
        || resources.block_io != Default::default()
}

/// Updates the limits and the restart policy. Returns warnings about settings that were not applied.
pub(crate) async fn update(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    update: &ContainerUpdate,
) -> Result<Vec<String>> {
    let _guard = container.op_lock.lock().await;
    let mut record = (*container.record()).clone();
    let context = || format!("update container {}", container.record().name);
    let spec = update.apply_to(&record.spec);
    validate(&spec).context(context)?;
    let mut warnings = warnings(core, &spec).context(context)?;
    let old = std::mem::replace(&mut record.spec, spec);
    if container.run().is_some() && record.spec.resources != old.resources {
        warnings.extend(
            apply_to_cgroup(core, container, &old.resources, &record.spec.resources)
                .await
                .context(context)?,
        );
    }
    warnings.dedup();
    let (inner, saved) = (core.clone(), record.clone());
    blocking(move || inner.store.save_container(&saved))
        .await
        .context(context)?;
    container.set_record(record);
    core.emit(container, "update", &[]);
    Ok(warnings)
}

/// The limits of the container's pod, which are empty if it has none.
pub(crate) fn of_pod(core: &Core, record: &ContainerRecord) -> Resources {
    let sandbox = record
        .sandbox
        .as_ref()
        .and_then(|id| core.sandboxes.get(id));
    let limits = sandbox.and_then(|sandbox| sandbox.spec.resources.clone());
    *limits.unwrap_or_default()
}

/// Gives a container the pod's limits where it has none. It sees only its own cgroup, by whose limits runtimes size
/// their heaps and thread pools.
pub(crate) fn inherit(own: &mut Resources, pod: &Resources) {
    own.memory_bytes = own.memory_bytes.or(pod.memory_bytes);
    own.nano_cpus = own.nano_cpus.or(pod.nano_cpus);
}

/// Passes a pod's new limits on to its running containers. Blocks.
pub(crate) fn update_members(core: &Core, sandbox: &Id, pod: &Resources) -> Result<()> {
    for container in core.containers.all() {
        let record = container.record();
        if container.run().is_some() && record.sandbox.as_ref() == Some(sandbox) {
            let (limits, devices) = resolve(core, &record.spec.resources, pod)?;
            let cgroup = core.runtime.cgroup(&core.cgroup_of(container.id()))?;
            cgroup.update(&limits, &devices)?;
        }
    }
    Ok(())
}

fn resolve(core: &Core, own: &Resources, pod: &Resources) -> Result<(Resources, BlockDevices)> {
    let mut limits = translate::resources(own, &core.host_limits);
    inherit(&mut limits, pod);
    Ok((limits, devices::block_devices(&own.block_io)?))
}

/// Applies new limits to the cgroup of a running container, rolling back on failure.
async fn apply_to_cgroup(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    old: &Resources,
    new: &Resources,
) -> Result<Vec<String>> {
    let cgroup = core.runtime.cgroup(&core.cgroup_of(container.id()))?;
    let pod = of_pod(core, &container.record());
    let ((old, old_devices), (new, new_devices)) =
        (resolve(core, old, &pod)?, resolve(core, new, &pod)?);
    let is_pinned = container.record().effective.isolation.proc_limits;
    blocking(move || {
        let warnings = cgroup.update(&new, &new_devices).inspect_err(|_| {
            // Report the original error, not that of the rollback.
            let _ = cgroup.update(&old, &old_devices);
        })?;
        if is_pinned {
            cgroup.pin_all()?;
        }
        Ok(warnings)
    })
    .await
}
