//! The schedule of a container: `start` resumes it without running the container, and `stop` suspends it.
//!
//! An active schedule is a synced file with the time of the next run, so runs missed during downtime are
//! caught up with a single run.

use std::path::PathBuf;

use orc_base::format::Format;
use orc_base::fs::Durability;
use orc_base::schedule::Schedule;
use orc_base::{Context as _, Result, Time};
use orc_host::container::SCHEDULE_LABEL;
use serde::{Deserialize, Serialize};

use crate::container::handle::ContainerHandle;
use crate::core::{Core, DeferredAction, blocking};
use crate::state::records::ContainerRecord;

const FORMAT: Format = Format {
    name: "schedule",
    version: 1,
};
const MAX_BYTES: u64 = 4096;

#[derive(Serialize, Deserialize)]
struct Record {
    /// `None` while the schedule is suspended.
    next_run: Option<Time>,
}

/// Ignores labels inherited from the image, and containers in pods, which the node agent starts.
pub(crate) fn is_scheduled(record: &ContainerRecord) -> bool {
    record.sandbox.is_none() && record.spec.labels.contains_key(SCHEDULE_LABEL)
}

/// Activates the schedule if it is suspended. As for every change to a schedule, the caller must hold the
/// container's operation lock.
pub(crate) async fn resume(core: &Core, container: &ContainerHandle) -> Result<()> {
    if container.next_run().is_some() {
        return Ok(());
    }
    let next = next_due(core, container);
    save(core, container, next).await?;
    set_timer(core, container, next);
    core.emit(container, "update", &[]);
    Ok(())
}

/// Returns whether the schedule was active.
pub(crate) async fn suspend(core: &Core, container: &ContainerHandle) -> Result<bool> {
    let is_active = container.next_run().is_some();
    if is_active {
        save(core, container, None).await?;
        container.set_next_run(None);
    }
    Ok(is_active)
}

/// Advances to the first run after now. A failed save is only logged, because a full disk must not stop the
/// job that would clean it up.
pub(crate) async fn advance(core: &Core, container: &ContainerHandle) {
    let next = next_due(core, container);
    if let Err(error) = save(core, container, next).await {
        tracing::error!("{error}");
    }
    set_timer(core, container, next);
}

/// Restores the schedule when the daemon starts.
pub(crate) fn restore(core: &Core, container: &ContainerHandle) {
    if !is_scheduled(&container.record()) {
        return;
    }
    match FORMAT.read::<Record>(&path(core, container), MAX_BYTES) {
        Ok(record) => set_timer(core, container, record.and_then(|record| record.next_run)),
        Err(error) => {
            tracing::error!(%error, container = %container.record().name, "the schedule is suspended: start the container to resume it");
        }
    }
}

/// The time of the first run after now.
pub(crate) fn next_due(core: &Core, container: &ContainerHandle) -> Option<Time> {
    // The label was validated when the container was created.
    let schedule: Schedule = container
        .record()
        .spec
        .labels
        .get(SCHEDULE_LABEL)?
        .parse()
        .ok()?;
    schedule.next(core.now())
}

fn set_timer(core: &Core, container: &ContainerHandle, next: Option<Time>) {
    container.set_next_run(next);
    if let Some(due) = next {
        let _ = core
            .deferred
            .send(DeferredAction::Scheduled(container.id().clone(), due));
    }
}

async fn save(core: &Core, container: &ContainerHandle, next_run: Option<Time>) -> Result<()> {
    let path = path(core, container);
    blocking(move || FORMAT.write(&path, &Record { next_run }, Durability::Synced))
        .await
        .context(|| format!("save the schedule of container {}", container.record().name))
}

fn path(core: &Core, container: &ContainerHandle) -> PathBuf {
    core.store
        .dirs()
        .container(container.id())
        .join("schedule.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_format_1() {
        crate::fixtures::assert_round_trip::<Record>("records/schedule.json");
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../tests/fixtures/schedule-1/schedule.json"
        );
        let record: Record = FORMAT.read(path.as_ref(), MAX_BYTES).unwrap().unwrap();
        assert_eq!(
            record.next_run,
            Some("2027-01-01T02:00:00Z".parse().unwrap())
        );
    }
}
