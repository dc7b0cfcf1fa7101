//! Cheap per-container stats for periodic sampling. The functions perform blocking file I/O.

use std::collections::VecDeque;

use orc_base::{Result, Time};
use orc_host::container::origin::{Origin, PROJECT_LABELS, SERVICE_LABELS};
use orc_host::container::stats::{ContainerStats, Stats};
use orc_runtime::cgroup::Cgroup;
use orc_runtime::spec::Exit;

use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Phase;
use crate::container::stats;
use crate::core::Core;
use crate::state::records::ContainerRecord;
use crate::system::info;

/// The capacity of the queue of final samples. When it is full, the oldest is dropped.
const MAX_FINAL_SAMPLES: usize = 10_000;

pub(super) fn origin(record: &ContainerRecord) -> Origin {
    Origin::new(
        record.id.as_str(),
        record.name.as_str(),
        &record.effective.labels,
    )
}

/// Returns `None` if the container is not running or has just exited.
pub(crate) fn sample(
    core: &Core,
    container: &ContainerHandle,
    now: Time,
    read: fn(&Cgroup) -> Result<Stats>,
) -> Option<ContainerStats> {
    let Phase::Running {
        pid, started_at, ..
    } = container.phase()
    else {
        return None;
    };
    let (record, cgroup) = (container.record(), core.cgroup_of(container.id()));
    let usage = read(&core.runtime.cgroup(&cgroup).ok()?).ok()?;
    // A cgroup that was just removed yields missing values, not an error.
    usage.cpu_ns?;
    let pid = (!info::uses_host_network(core, &record)).then_some(pid);
    let keys = PROJECT_LABELS.into_iter().chain(SERVICE_LABELS);
    let labels = keys.filter_map(|key| Some((key, record.effective.labels.get(key)?.clone())));
    Some(ContainerStats {
        origin: origin(&record),
        image: record.spec.image.clone(),
        cgroup,
        labels: labels.collect(),
        started: started_at,
        stats: Stats {
            read_at: now,
            networks: stats::interface_stats(pid),
            ..usage
        },
    })
}

/// Queues the total CPU time of the run that has just ended.
pub(crate) fn record_final(core: &Core, container: &ContainerHandle, exit: Exit) {
    let Phase::Running { started_at, .. } = container.phase() else {
        return;
    };
    let reading = ContainerStats {
        origin: origin(&container.record()),
        started: started_at,
        stats: Stats {
            read_at: exit.at,
            cpu_ns: exit.cpu_ns,
            ..Stats::default()
        },
        ..ContainerStats::default()
    };
    let mut queue = core.final_stats.lock();
    if queue.len() == MAX_FINAL_SAMPLES {
        queue.pop_front();
    }
    queue.push_back(reading);
}

pub(crate) fn take_final(core: &Core) -> VecDeque<ContainerStats> {
    std::mem::take(&mut core.final_stats.lock())
}
