//! A container as people see it, and the containers that a filter wants.

use std::cmp::Reverse;
use std::sync::Arc;

use orc_host::container::{Container, ContainerFilter};

use crate::config::mounts;
use crate::container::cell::Cell;
use crate::core::Core;
use crate::network::endpoints;
use crate::system::info;

/// All that is known of one container.
pub(crate) fn container(core: &Core, cell: &Cell) -> Container {
    let (record, state) = (cell.record(), cell.shown_state());
    let runs = state.life.phase.is_running();
    let sandbox = state.sandbox.as_ref().filter(|_| runs);
    // Missing before the first start, and under a shim of the previous release.
    let json_log = core.store.json_log(&record).filter(|path| path.exists());
    Container {
        id: record.id.to_string(),
        name: record.name.to_string(),
        spec: record.spec.clone(),
        created: record.created,
        image_id: record.image_id.clone(),
        args: record.effective.args.clone(),
        env: record.effective.env.clone(),
        working_dir: record.effective.working_dir.clone(),
        labels: record.effective.labels.clone(),
        healthcheck: record.effective.healthcheck.clone(),
        stop_signal: record.effective.stop_signal.clone(),
        hostname: info::hostname(&record),
        state: state.life.phase.state(),
        health: state.health.filter(|_| runs),
        restart_count: state.life.restarts,
        mounts: record
            .mounts
            .iter()
            .map(|mount| mounts::present(mount, &core.volumes))
            .collect(),
        endpoints: endpoints::endpoints(&record, sandbox),
        published: endpoints::published(sandbox),
        log_path: json_log.unwrap_or_default().display().to_string(),
        cgroup: core.cgroup_of(&record.id),
    }
}

/// The containers that a filter wants, newest first.
pub(crate) fn list(core: &Core, filter: &ContainerFilter) -> Vec<Container> {
    let mut cells: Vec<Arc<Cell>> = core.containers.all();
    cells.sort_by_key(|cell| Reverse(cell.record().created));
    cells
        .iter()
        .map(|cell| container(core, cell))
        .filter(|container| filter.matches(container))
        .take(filter.limit.unwrap_or(usize::MAX))
        .collect()
}
