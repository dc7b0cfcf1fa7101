//! Decides, after each measurement of the node, whether to collect images or to evict a pod.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orc_base::Result;
use orc_host::system::Info;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::images::gc::collect;
use crate::node::limits::Resource;
use crate::node::pressure;
use crate::shared::Shared;

/// The interval between image collections while no new image arrives, normally and close to disk pressure.
const GC_INTERVAL: Duration = Duration::from_secs(60);
const URGENT_GC_INTERVAL: Duration = Duration::from_secs(5);
/// A shorter spike causes no eviction. Meanwhile the node is tainted, so that the replacement pod is
/// scheduled elsewhere.
const MIN_PRESSURE_DURATION: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Reclaimer {
    image_count: usize,
    last_gc: Option<Instant>,
    /// The last collection failed, so an eviction may be unnecessary.
    may_free_more: bool,
    below_threshold: BTreeMap<Resource, Instant>,
    /// The resource for which a pod was evicted that may still be stopping.
    evicting: Option<Resource>,
}

/// Never returns. `changed` makes the node measure and report its status.
pub(crate) async fn run(shared: Arc<Shared>, changed: Arc<Notify>) {
    let mut measurements = shared.host_info.subscribe();
    measurements.mark_changed();
    let (mut reclaimer, mut last_error) = (Reclaimer::default(), String::new());
    while measurements.changed().await.is_ok() {
        let info = measurements.borrow_and_update().clone();
        let collected = reclaimer.collect(&shared, &info, &changed).await;
        let evicted = reclaimer.evict(&shared, &info).await;
        if let Err(error) = collected.and(evicted)
            && error.to_string() != last_error
        {
            last_error = error.to_string();
            tracing::warn!(%error, "cannot free disk space or memory");
            shared.record_node_warning("ReclaimFailed", last_error.clone());
        }
    }
}

impl Reclaimer {
    async fn collect(&mut self, shared: &Shared, info: &Info, changed: &Notify) -> Result<()> {
        let limits = &shared.deps.settings.limits;
        let has_new_image = std::mem::replace(&mut self.image_count, info.images) < info.images;
        let interval = if limits.disk_shortfall(info) > 0 {
            URGENT_GC_INTERVAL
        } else {
            GC_INTERVAL
        };
        if limits.is_image_gc_due(info)
            && (has_new_image || self.last_gc.is_none_or(|at| at.elapsed() >= interval))
        {
            let collected = collect(shared).await;
            self.last_gc = Some(Instant::now());
            self.may_free_more = collected.is_err();
            changed.notify_one();
            collected?;
        }
        Ok(())
    }

    async fn evict(&mut self, shared: &Shared, info: &Info) -> Result<()> {
        let limits = &shared.deps.settings.limits;
        let mut due = Vec::new();
        for resource in [Resource::Memory, Resource::Disk] {
            if resource.free(info) >= limits.eviction_threshold(resource, info) {
                self.below_threshold.remove(&resource);
            } else if self
                .below_threshold
                .entry(resource)
                .or_insert_with(Instant::now)
                .elapsed()
                >= MIN_PRESSURE_DURATION
            {
                due.push(resource);
            }
        }
        let frees_disk = limits.has_pressure(Resource::Disk, info);
        let is_healthy = due.is_empty() && !frees_disk && self.evicting.is_none();
        if is_healthy || pressure::finish_evictions(shared, frees_disk).await? {
            return Ok(());
        }
        // The next eviction waits for new measurements: the kernel frees memory and files with a delay.
        if let Some(resource) = self.evicting.take() {
            shared.hold_pressure(resource, Some(Instant::now() + limits.transition));
            self.below_threshold.clear();
            return Ok(());
        }
        for resource in due {
            if (resource == Resource::Memory || !self.may_free_more)
                && pressure::evict(shared, resource).await?
            {
                shared.hold_pressure(resource, None);
                self.evicting = Some(resource);
                break;
            }
        }
        Ok(())
    }
}
