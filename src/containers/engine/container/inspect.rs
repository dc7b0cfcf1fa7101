//! Implements `inspect` and `list` for containers.

use std::cmp::Reverse;
use std::sync::Arc;

use orc_host::container::{
    Container, ContainerFilter, ContainerSpec, Details, NamespaceMode, NetworkMode,
};
use orc_host::label::has_labels;
use orc_image::image::Image;

use crate::config::mounts;
use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Phase;
use crate::container::start::etc_files_dir;
use crate::container::{health, schedule};
use crate::core::Core;
use crate::network::endpoints;
use crate::state::records::ContainerRecord;
use crate::system::info;

pub(crate) fn inspect(core: &Core, handle: &ContainerHandle) -> Container {
    // The routes must know a starting container's addresses before its program runs. This is read before the state,
    // or a start that ends in between would count as neither starting nor running.
    let is_starting = matches!(handle.phase(), Phase::Starting { .. });
    let (record, state) = (handle.record(), handle.reported_state());
    let is_running = state.lifecycle.phase.is_running();
    let sandbox = state.sandbox.as_ref().filter(|_| is_running);
    let attached = state.sandbox.as_ref().filter(|_| is_running || is_starting);
    // Missing before the first start, and under a shim of the previous release.
    let json_log = core
        .store
        .json_log_path(&record)
        .filter(|path| path.exists());
    let has_run = is_running
        || state
            .lifecycle
            .phase
            .exit()
            .is_some_and(|exit| exit.started_at.is_some());
    let restarted_after = state.lifecycle.restarted_after.as_ref();
    Container {
        id: record.id.to_string(),
        name: record.name.to_string(),
        spec: ContainerSpec {
            ulimits: core.host_limits.defaults.ulimits(&record.spec.ulimits),
            ..record.spec.clone()
        },
        created: record.created,
        image_id: record.image_id.clone(),
        args: record.effective.args.clone(),
        env: record.effective.env.clone(),
        working_dir: record.effective.working_dir.clone(),
        labels: record.effective.labels.clone(),
        healthcheck: record.effective.healthcheck.clone(),
        stop_signal: record.effective.stop_signal.clone(),
        hostname: info::hostname(&record),
        details: Details {
            user_ids: handle.user_ids(),
            next_run: handle.next_run(),
            is_stopped: state.lifecycle.manually_stopped && has_run,
            is_health_early: is_running && state.early_success.is_some(),
            restarts: restarted_after.map(|exit| exit.to_restarts(state.lifecycle.restarts)),
            ..details(core, &record, is_running, has_run)
        },
        state: state.lifecycle.phase.state(),
        health: (state.health.filter(|_| is_running))
            .map(|regular| health::reported(regular, state.early_success)),
        restart_count: state.lifecycle.restarts,
        mounts: record
            .mounts
            .iter()
            .map(|mount| mounts::to_mount_point(mount, &core.volumes))
            .collect(),
        endpoints: endpoints::container_endpoints(&record, attached),
        published: endpoints::published_ports(sandbox),
        log_path: json_log.unwrap_or_default().display().to_string(),
        cgroup: core.cgroup_of(&record.id),
    }
}

fn details(core: &Core, record: &ContainerRecord, is_running: bool, has_run: bool) -> Details {
    let (spec, effective) = (&record.spec, &record.effective);
    let mut peers = Vec::new();
    if let NetworkMode::Container(name) = &spec.network_mode {
        peers.push(name);
    }
    for mode in [&spec.ipc, &spec.pid] {
        if let NamespaceMode::Container(name) = mode {
            peers.push(name);
        }
    }
    let peer_id = |name: &String| Some((name.clone(), core.find(name).ok()?.id().to_string()));
    let has_namespace = matches!(spec.network_mode, NetworkMode::Networks | NetworkMode::None);
    let owner = record.sandbox.as_ref().unwrap_or(&record.id);
    Details {
        entrypoint_len: effective.entrypoint_len.unwrap_or(0),
        user: effective.user.clone(),
        user_ids: None,
        exposed_ports: effective.exposed_ports.clone(),
        volumes: effective.volumes.clone(),
        etc_directory: has_run.then(|| etc_files_dir(core, record).ok()).flatten(),
        network_namespace: (is_running && has_namespace).then(|| core.net.namespace_path(owner)),
        peer_ids: peers.into_iter().filter_map(peer_id).collect(),
        exec_ids: Vec::new(),
        is_scheduled: schedule::is_scheduled(record),
        next_run: None,
        restarts: None,
        is_stopped: false,
        is_health_early: false,
        is_listening: false,
    }
}

/// The IDs of an image and of the images that were built or committed on top of it.
fn with_descendants(core: &Core, name: &str) -> Vec<String> {
    let Ok(base) = core.images.find(name) else {
        return Vec::new();
    };
    let descends = |image: &Image| {
        image.history.len() > base.history.len()
            && image.history.starts_with(&base.history)
            && image.layers.starts_with(&base.layers)
    };
    let images = core.images.list().unwrap_or_default().into_iter();
    images
        .filter(|image| image.id == base.id || descends(image))
        .map(|image| image.id.to_string())
        .collect()
}

/// Lists the containers that match `filter`, newest first.
pub(crate) fn list(core: &Core, filter: &ContainerFilter) -> Vec<Container> {
    let mut filter = filter.clone();
    for name in filter.images.clone() {
        filter.images.extend(with_descendants(core, &name));
    }
    let mut handles: Vec<Arc<ContainerHandle>> = core.containers.all();
    // Filter by label first, because inspecting a container reads files.
    handles.retain(|handle| has_labels(&handle.record().effective.labels, &filter.labels));
    handles.sort_by_key(|handle| Reverse(handle.record().created));
    handles
        .iter()
        .map(|handle| inspect(core, handle))
        .filter(|container| filter.matches(container))
        .take(filter.limit.unwrap_or(usize::MAX))
        .collect()
}
