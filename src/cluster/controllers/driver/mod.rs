//! The driver, orc's controller manager: watches the API, runs the affected controllers and the scheduler,
//! and executes their decisions.
//!
//! It runs only on the leader. It holds a [`Cache`] and a work queue. Neither is authoritative, so it can be
//! dropped and restarted at any point. The results of its writes go into the cache immediately, so a
//! controller always sees its own last write.
//!
//! A single loop alternates between applying watch events and a short slice of work: reconciling objects,
//! scheduling a batch of pods, or writing Events. Slow writes continue in the background (`slow.rs`).

mod execute;
mod heartbeats;
mod queue;
mod refusal;
pub(crate) mod scheduling;
mod slow;
mod supervised;

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::Node;
use orc_base::{Clock, Result, Time};
use orc_kube::Objects;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::events::EventQueue;
use orc_reconcile::informer::{self, CacheUpdate, Informers, WatchSpec};
use orc_reconcile::operation::{Action, Operation, PatchSubresource};
use orc_reconcile::reference::{Kind, Ref};
use orc_scheduler::SCHEDULER_NAME;
use serde_json::Value;
use tracing::Instrument as _;

use crate::control::Controller;
use crate::control::attachment::AttachmentController;
use crate::control::autoscaled::AutoscaleLabelController;
use crate::control::binding::PersistentVolumeController;
use crate::control::crd::CrdFinalizer;
use crate::control::cron_job::CronJobController;
use crate::control::daemon_set::DaemonSetController;
use crate::control::deployment::DeploymentController;
use crate::control::disruption::DisruptionController;
use crate::control::garbage_collector::GarbageCollector;
use crate::control::job::JobController;
use crate::control::load_balancer::LoadBalancerController;
use crate::control::mirroring::MirroringController;
use crate::control::namespace::NamespaceController;
use crate::control::node::NodeController;
use crate::control::path_nodes::PathNodesController;
use crate::control::pod_claims::PodClaimsController;
use crate::control::pod_gc::PodGc;
use crate::control::policy_peers::PolicyPeersController;
use crate::control::relocation::RelocationController;
use crate::control::replica_set::ReplicaSetController;
use crate::control::role_aggregation::RoleAggregationController;
use crate::control::routed::RouteAnnotationController;
use crate::control::service::EndpointsController;
use crate::control::stack::StackController;
use crate::control::stateful_set::StatefulSetController;
use crate::control::update::ServiceUpdateController;
use crate::control::volume::VolumeController;
use crate::driver::execute::Executor;
use crate::driver::heartbeats::{Heartbeats, is_renewal};
use crate::driver::queue::{Key, WorkQueue};
use crate::driver::slow::{FinishedWrites, SlowWrites};
use crate::driver::supervised::{SupervisedController, SupervisedScheduler};
use crate::metrics;

/// The configuration of the controllers and the scheduler.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The node timeouts.
    pub nodes: NodeController,
    /// The limit on terminated pods.
    pub pod_gc: PodGc,
    /// The CA certificate for namespaces.
    pub namespaces: NamespaceController,
    /// The scheduler's seed for breaking ties.
    pub seed: u64,
}

/// Runs all controllers and the scheduler of one cluster.
pub struct Driver {
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    controllers: Vec<SupervisedController>,
    cache: Cache,
    informers: Informers,
    queue: WorkQueue,
    scheduler: SupervisedScheduler,
    events: EventQueue,
    slow_writes: SlowWrites,
    heartbeats: Heartbeats,
    /// Since when controllers have run without the scheduler getting a turn.
    busy_since: Option<Time>,
}

/// The result of one step of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkResult {
    /// Something was done; there may be more.
    Worked,
    /// Nothing is due before this time, unless something changes.
    Idle(Time),
}

/// How long to sleep when no timer is pending.
const IDLE_SLEEP: Duration = Duration::from_secs(60);
/// How long busy controllers may keep the scheduler and the events waiting.
const MAX_BUSY: Duration = Duration::from_millis(500);
/// How long work continues before the watches are polled again.
const TIME_SLICE: Duration = Duration::from_micros(500);
/// Consecutive failures until a warning, and between warnings: about 5 s and 30 minutes with [`backoff`].
const WARN_AFTER: u32 = 10;
const WARN_EVERY: u32 = 60;

impl Driver {
    /// Lists all objects and starts watching them. Fails if the API does.
    pub async fn start(
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        settings: Settings,
    ) -> Result<Self> {
        let mut cache = Cache::new(informer::kinds());
        let mut heartbeats = Heartbeats::new(settings.nodes.grace, clock.now());
        let mut changes = Vec::new();
        let informers = Informers::open(&*objects, informer::watch_all(), |kind, object| {
            changes.extend(store_object(
                &mut cache,
                &mut heartbeats,
                kind,
                &object,
                clock.now(),
            ));
        });
        let mut driver = Self {
            informers: informers.await?,
            objects,
            clock,
            controllers: controllers(&settings)
                .into_iter()
                .map(SupervisedController::new)
                .collect(),
            cache,
            queue: WorkQueue::default(),
            scheduler: SupervisedScheduler::new(settings.seed),
            events: EventQueue::default(),
            slow_writes: SlowWrites::default(),
            heartbeats,
            busy_since: None,
        };
        // Only after the cache is complete: an earlier reconciliation would see partial state.
        for change in &changes {
            driver.enqueue_affected(change);
        }
        driver.sync_custom_watches().await?;
        Ok(driver)
    }

    /// Runs until a watch fails.
    pub async fn run(mut self) -> Result<()> {
        loop {
            self.apply_pending().await?;
            if let WorkResult::Idle(until) = self.work_time_slice().await {
                let wait = until.since(self.clock.now()).min(IDLE_SLEEP);
                tokio::select! {
                    event = self.informers.wait() => {
                        for update in self.informers.read(&*self.objects, event).await? {
                            self.apply_update(update);
                        }
                    }
                    finished = self.slow_writes.next() => self.finish_slow(finished),
                    () = tokio::time::sleep(wait) => {}
                }
            }
        }
    }

    /// Works for up to one time slice. Most reconciliations need no write, and cost less than polling all
    /// watches.
    async fn work_time_slice(&mut self) -> WorkResult {
        let started = std::time::Instant::now();
        let mut result = self.work().await;
        while result == WorkResult::Worked && started.elapsed() < TIME_SLICE {
            result = self.work().await;
        }
        // Without a write nothing here awaits, and other tasks on this thread would starve.
        tokio::task::yield_now().await;
        result
    }

    /// Applies the pending watch events and finished slow writes, without blocking. Returns whether there
    /// were any. Fails if a watch does.
    pub async fn apply_pending(&mut self) -> Result<bool> {
        let mut any = false;
        for update in self.informers.poll_ready(&*self.objects).await? {
            any |= self.apply_update(update);
        }
        while let Some(finished) = self.slow_writes.next().now_or_never() {
            self.finish_slow(finished);
            any = true;
        }
        self.sync_custom_watches().await?;
        Ok(any)
    }

    /// Starts and stops watches so that exactly the defined custom kinds are watched.
    async fn sync_custom_watches(&mut self) -> Result<()> {
        let defined: BTreeSet<_> = self
            .cache
            .crd_kinds
            .values()
            .filter_map(|kind| kind.custom)
            .collect();
        let watched: BTreeSet<_> = self
            .informers
            .object_kinds()
            .filter(|kind_info| kind_info.custom)
            .collect();
        let mut updates: Vec<_> = watched
            .difference(&defined)
            .flat_map(|kind_info| self.informers.remove(kind_info))
            .collect();
        for kind_info in defined.difference(&watched) {
            let found = |kind, object| updates.push(CacheUpdate::Upsert(kind, object));
            self.informers
                .add(&*self.objects, WatchSpec::all(kind_info), found)
                .await?;
        }
        for update in updates {
            self.apply_update(update);
        }
        Ok(())
    }

    /// Does one piece of work that is due.
    pub async fn work(&mut self) -> WorkResult {
        let now = self.clock.now();
        self.heartbeats.check_stall(&mut self.cache, now);
        self.scheduler.restart_if_due(&self.cache, now);
        for (index, controller) in self.controllers.iter_mut().enumerate() {
            for object_ref in controller.catch_up(&self.cache, now) {
                self.queue.push((index, object_ref), now);
            }
        }
        let is_overdue = |since: &mut Time| now.since(*since) >= MAX_BUSY;
        if self.busy_since.take_if(is_overdue).is_some() {
            self.schedule_batch(now).await;
            self.events.flush(&*self.objects).await;
            return WorkResult::Worked;
        }
        if let Some(((index, object_ref), since)) = self.queue.pop(now) {
            self.busy_since.get_or_insert(now);
            let name = [("name", self.controllers[index].name())];
            metrics::QUEUE_DURATION.observe(&name, now.since(since));
            let span = tracing::info_span!("reconcile", controller = self.controllers[index].name(), object = %object_ref);
            self.reconcile(index, &object_ref, now)
                .instrument(span)
                .await;
            metrics::WORK_DURATION.observe(&name, self.clock.now().since(now));
            return WorkResult::Worked;
        }
        self.busy_since = None;
        if self.schedule_batch(now).await {
            return WorkResult::Worked;
        }
        if self.events.flush(&*self.objects).await {
            return WorkResult::Worked;
        }
        let idle_until = now.plus(IDLE_SLEEP);
        let next = [self.queue.next_due(), self.scheduler.next_due()]
            .into_iter()
            .chain(
                self.controllers
                    .iter()
                    .map(|controller| controller.retry_at),
            )
            .flatten();
        WorkResult::Idle(next.min().unwrap_or(idle_until).min(idle_until))
    }

    /// The current cache, for invariant checks.
    pub fn cache(&self) -> &Cache {
        &self.cache
    }

    /// Whether a controller or the scheduler has panicked, for invariant checks.
    pub fn has_panicked(&self) -> bool {
        self.scheduler.duty.has_failed()
            || self
                .controllers
                .iter()
                .any(|controller| controller.duty.has_failed())
    }

    async fn reconcile(&mut self, index: usize, object_ref: &Ref, now: Time) {
        let key = (index, object_ref.clone());
        if self.slow_writes.is_busy(&key) {
            return;
        }
        let SupervisedController {
            controller, duty, ..
        } = &mut self.controllers[index];
        let Ok(mut decision) = duty.call(|| controller.decide(&self.cache, object_ref, now)) else {
            self.back_off(key, now);
            return;
        };
        if let Some(requeue_at) = decision.requeue_time {
            self.queue.push(key.clone(), requeue_at);
        }
        if decision.operations.is_empty() {
            return self.record_success(&key);
        }
        let name = self.controllers[index].name();
        // A refused write aborts the rest of the decision. The status of these kinds only describes the
        // pods that exist, so it can go first. That of a CronJob, for example, records the creation.
        if matches!(object_ref.kind.name, "DaemonSet" | "StatefulSet" | "Job")
            && self
                .cache
                .create_errors
                .contains_key(&(name, object_ref.clone()))
            && decision.operations.last().is_some_and(is_status_patch)
        {
            decision.operations.rotate_right(1);
        }
        self.execute(name, Some(key), decision.operations).await;
    }

    async fn execute(
        &mut self,
        manager: &'static str,
        key: Option<Key>,
        operations: Vec<Operation>,
    ) {
        let (objects, write_key) = (self.objects.clone(), key.clone());
        let writes = async move {
            let mut executor = Executor::new(&*objects, manager);
            // One protected object must not keep the rest of a namespace alive.
            executor.skips_refused = write_key.as_ref().is_some_and(|key| is_namespace(&key.1));
            let outcome = AssertUnwindSafe(executor.execute(operations))
                .catch_unwind()
                .await
                .ok();
            FinishedWrites {
                manager,
                key: write_key,
                outcome,
            }
        };
        if let Some(finished) = self
            .slow_writes
            .run(key, writes.in_current_span().boxed())
            .await
        {
            self.finish(finished);
        }
    }

    /// Changes during the slow write were skipped, so the object is requeued.
    fn finish_slow(&mut self, finished: FinishedWrites) {
        let key = finished.key.clone();
        self.finish(finished);
        if let Some(key) = key {
            self.queue.push(key, self.clock.now());
        }
    }

    fn finish(&mut self, finished: FinishedWrites) {
        let FinishedWrites {
            manager: name,
            key,
            outcome,
        } = finished;
        let now = self.clock.now();
        let Some(outcome) = outcome else {
            // The watches deliver whatever was written before the panic.
            if let Some(key) = key {
                self.controllers[key.0].duty.record_panic();
                self.back_off(key, now);
            } else {
                self.scheduler.record_panic(now);
            }
            return;
        };
        for written in outcome.written {
            self.apply_written(written);
        }
        for event in outcome.events {
            // Node events are also logged, for the operators of the hosts.
            if event.involved.kind == Kind::of::<Node>() {
                tracing::info!(node = %event.involved.name, reason = event.reason, "{}", event.message);
            }
            self.events.push(name, event, self.clock.now());
        }
        let Some(key) = key else {
            return;
        };
        let object_ref = &key.1.clone();
        match outcome.error {
            None => self.record_success(&key),
            Some(error) => {
                let tries = self.back_off(key, now);
                if tries % WARN_EVERY == WARN_AFTER {
                    tracing::warn!(%error, tries, "{name} keeps failing to reconcile {object_ref}");
                } else {
                    tracing::debug!(%error, tries, "{name} failed to reconcile {object_ref}");
                }
                if let Some(refusal) = outcome.refusal
                    && let Some(metadata) = self.cache.metadata(object_ref)
                {
                    let event = refusal.event(object_ref, &**metadata);
                    if event.is_some() || is_namespace(object_ref) {
                        self.cache
                            .create_errors
                            .insert((name, object_ref.clone()), refusal.message);
                    }
                    if let Some(event) = event {
                        self.events.push(name, event, now);
                    }
                }
            }
        }
    }

    /// Requeues a failed key, and returns the number of its consecutive failures.
    fn back_off(&mut self, key: Key, now: Time) -> u32 {
        let tries = self.queue.record_failure(&key);
        metrics::RETRIES
            .with(&[("name", self.controllers[key.0].name())])
            .inc();
        self.queue.back_off(key, now.plus(backoff(tries)));
        tries
    }

    fn record_success(&mut self, key: &Key) {
        self.queue.record_success(key);
        self.cache
            .create_errors
            .remove(&(self.controllers[key.0].name(), key.1.clone()));
    }

    async fn schedule_batch(&mut self, now: Time) -> bool {
        let scheduled = self.scheduler.call(now, |queue| {
            let batch = queue.batch(&self.cache, now);
            (!batch.is_empty()).then(|| queue.schedule(&self.cache, batch, now))
        });
        let Some(scheduled) = scheduled.flatten() else {
            return false;
        };
        let executor = Executor::new(&*self.objects, SCHEDULER_NAME);
        let tried = scheduled.bindings.len();
        let Some(bound) = AssertUnwindSafe(executor.bind(scheduled.bindings))
            .catch_unwind()
            .await
            .ok()
        else {
            self.scheduler.record_panic(now);
            return true;
        };
        let failed = bound.unbound.len();
        for (result, count) in [
            ("scheduled", tried.saturating_sub(failed)),
            ("error", failed),
            ("unschedulable", scheduled.updates.len()),
        ] {
            metrics::SCHEDULE_ATTEMPTS
                .with(&[("result", result)])
                .inc_by(count as u64);
        }
        self.scheduler
            .call(now, |queue| queue.revert_bindings(&bound.unbound, now));
        self.finish(FinishedWrites {
            manager: SCHEDULER_NAME,
            key: None,
            outcome: Some(bound),
        });
        self.execute(SCHEDULER_NAME, None, scheduled.updates).await;
        true
    }

    /// Applies a watch event. Returns whether it changed the cache.
    fn apply_update(&mut self, update: CacheUpdate) -> bool {
        let change = match update {
            CacheUpdate::Upsert(kind, object) => self.store_if_newer(kind, &object),
            CacheUpdate::Deleted { target, uid } => {
                let same = |metadata: &Arc<orc_reconcile::cache::Metadata>| {
                    uid.is_empty() || metadata.meta.uid.as_deref() == Some(uid.as_str())
                };
                let is_cached = self.cache.metadata(&target).is_some_and(same);
                self.informers.remove_tombstone(&target);
                self.slow_writes.record_deletion(&uid);
                is_cached.then(|| self.cache.remove(&target))
            }
        };
        if let Some(change) = &change {
            self.enqueue_affected(change);
        }
        change.is_some()
    }

    /// Applies the result of the driver's own write to the cache.
    fn apply_written(&mut self, written: execute::WriteResult) {
        let change = match written {
            execute::WriteResult::Stored(kind, object) => {
                let is_gone = self
                    .slow_writes
                    .was_deleted(object["metadata"]["uid"].as_str().unwrap_or_default());
                if is_gone {
                    None
                } else {
                    self.store_if_newer(kind, &object)
                }
            }
            execute::WriteResult::Gone { uid, .. } if self.slow_writes.was_deleted(&uid) => None,
            execute::WriteResult::Gone {
                target, version, ..
            } => {
                self.informers.add_tombstone(&target, version);
                self.cache
                    .metadata(&target)
                    .is_some()
                    .then(|| self.cache.remove(&target))
            }
        };
        if let Some(change) = &change {
            self.enqueue_affected(change);
        }
    }

    /// Stores an object in the cache, unless the cache has a newer version.
    fn store_if_newer(&mut self, kind: Kind, object: &Value) -> Option<Change> {
        if !self.informers.is_newer(&self.cache, kind, object) {
            return None;
        }
        let now = self.clock.now();
        store_object(&mut self.cache, &mut self.heartbeats, kind, object, now)
    }

    /// Enqueues the objects that a change affects, and notifies the scheduler.
    fn enqueue_affected(&mut self, change: &Change) {
        let now = self.clock.now();
        for (index, controller) in self.controllers.iter_mut().enumerate() {
            for object_ref in controller.affected(&self.cache, change, now) {
                self.queue.push((index, object_ref), now);
            }
        }
        self.scheduler
            .call(now, |queue| queue.on_change(&self.cache, change, now));
        metrics::PENDING_PODS
            .with(&[])
            .set(self.scheduler.queue.pending() as i64);
    }
}

/// Stores an object in the cache and tracks heartbeats. `None` if it cannot be decoded.
fn store_object(
    cache: &mut Cache,
    heartbeats: &mut Heartbeats,
    kind: Kind,
    object: &Value,
    now: Time,
) -> Option<Change> {
    let renewed = is_renewal(cache, kind, object);
    match cache.set(kind, object) {
        Ok(change) => {
            heartbeats.observe(cache, &change, renewed, now);
            Some(change)
        }
        Err(error) => {
            tracing::warn!(%error, "ignoring an object that cannot be decoded");
            None
        }
    }
}

/// The delay after this many consecutive failures: 10 ms, doubling up to 30 s.
fn backoff(failures: u32) -> Duration {
    let doubled = 1_u64 << failures.saturating_sub(1).min(16);
    Duration::from_millis(10 * doubled).min(Duration::from_secs(30))
}

fn is_namespace(object_ref: &Ref) -> bool {
    object_ref.kind.name == "Namespace"
}

fn is_status_patch(operation: &Operation) -> bool {
    matches!(
        &operation.actions[..],
        [Action::Patch {
            subresource: PatchSubresource::Status,
            ..
        }]
    )
}

fn controllers(settings: &Settings) -> Vec<Box<dyn Controller>> {
    vec![
        // First, so that a failover sees the volumes that it adopts.
        Box::new(VolumeController),
        Box::new(PersistentVolumeController),
        Box::new(PodClaimsController),
        Box::new(AttachmentController),
        Box::new(settings.nodes.clone()),
        Box::new(EndpointsController),
        Box::new(DeploymentController),
        Box::new(ReplicaSetController::REPLICA_SETS),
        Box::new(ReplicaSetController::REPLICATION_CONTROLLERS),
        Box::new(DaemonSetController),
        Box::new(StatefulSetController),
        Box::new(JobController),
        Box::new(CronJobController),
        Box::new(DisruptionController),
        Box::new(MirroringController),
        Box::new(LoadBalancerController),
        Box::new(AutoscaleLabelController),
        Box::new(RouteAnnotationController),
        Box::new(PathNodesController),
        Box::new(PolicyPeersController),
        Box::new(CrdFinalizer),
        Box::new(RoleAggregationController),
        Box::new(ServiceUpdateController),
        Box::new(RelocationController),
        Box::new(settings.pod_gc.clone()),
        Box::new(settings.namespaces.clone()),
        Box::new(StackController),
        Box::new(GarbageCollector),
    ]
}
