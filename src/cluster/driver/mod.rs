//! The driver: follows the objects, runs the rules they concern, and carries out what they decide.
//!
//! Runs on the leader only. It keeps a copy of the objects ([`Cache`]) and a queue of who has to look
//! again; neither is a truth, so it may be dropped and begun anew at any point. What it wrote goes into the
//! copy at once, so that no rule decides on a world that lacks its own last deed.
//!
//! One loop: take in what the watches say, then work briefly: on subjects of rules, or a batch of
//! pods for the scheduler, or events to tell. Slow writes go on concurrently (`slow.rs`).

mod execute;
mod heartbeats;
pub(crate) mod placing;
mod queue;
mod slow;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::Node;
use orc_base::{Clock, Result, Time};
use orc_kube::Objects;
use serde_json::Value;
use tracing::Instrument as _;

use crate::cache::{Cache, Change};
use crate::control::Controller;
use crate::control::autoscaled::Autoscaled;
use crate::control::binding::Binding;
use crate::control::cron_job::CronJobs;
use crate::control::daemon_set::DaemonSets;
use crate::control::definition::Definitions;
use crate::control::deployment::Deployments;
use crate::control::disruption::Disruption;
use crate::control::job::Jobs;
use crate::control::load_balancer::LoadBalancers;
use crate::control::mirroring::Mirroring;
use crate::control::namespace::Namespaces;
use crate::control::node::Nodes;
use crate::control::owners::Owners;
use crate::control::pod_gc::PodGc;
use crate::control::policy_peers::PolicyPeers;
use crate::control::relocation::Relocations;
use crate::control::replica_set::ReplicaSets;
use crate::control::role_aggregation::RoleAggregation;
use crate::control::routed::Routed;
use crate::control::service::Services;
use crate::control::stack::Stacks;
use crate::control::stateful_set::StatefulSets;
use crate::control::update::Updates;
use crate::control::volume::Volumes;
use crate::driver::execute::Carrier;
use crate::driver::heartbeats::{Heartbeats, is_renewal};
use crate::driver::placing::Placing;
use crate::driver::queue::{Key, Queue};
use crate::driver::slow::{Finished, SlowWrites};
use crate::events::EventQueue;
use crate::informer::{self, CacheUpdate, Followed, Informers};
use crate::metrics;
use crate::operation::{Action, EventSpec, Operation};
use crate::reference::{Kind, Ref};

/// What a cluster can choose.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The times of nodes.
    pub nodes: Nodes,
    /// How many ended pods are kept.
    pub pod_gc: PodGc,
    /// What namespaces are furnished with.
    pub namespaces: Namespaces,
    /// Breaks ties of the scheduler.
    pub seed: u64,
}

/// All controllers and the scheduler over one cluster.
pub struct Driver {
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    rules: Vec<Box<dyn Controller>>,
    cache: Cache,
    informers: Informers,
    queue: Queue,
    placing: Placing,
    notes: EventQueue,
    slow: SlowWrites,
    heartbeats: Heartbeats,
    /// Since when only controllers have run.
    busy_since: Option<Time>,
}

/// What one turn came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// Something was done; there may be more.
    Worked,
    /// Nothing is due before this time, unless something changes.
    Idle(Time),
}

/// How long to wait when nothing has a time.
const CALM: Duration = Duration::from_secs(60);
/// How long busy controllers may keep the scheduler and the events waiting.
const MAX_BUSY: Duration = Duration::from_millis(500);
/// How long work continues before the watches are polled again.
const TIME_SLICE: Duration = Duration::from_micros(500);
/// Consecutive failures until a warning, and between warnings: about 5 s and 30 minutes with [`backoff`].
const WARN_AFTER: u32 = 10;
const WARN_EVERY: u32 = 60;

impl Driver {
    /// Reads all objects and begins to follow them. Errors as reading does.
    pub async fn start(
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        settings: Settings,
    ) -> Result<Self> {
        let mut cache = Cache::new(informer::kinds());
        let mut heartbeats = Heartbeats::new(settings.nodes.grace, clock.now());
        let mut changes = Vec::new();
        let informers = Informers::open(&*objects, informer::everything(), |kind, object| {
            changes.extend(enter(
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
            rules: rules(&settings),
            cache,
            queue: Queue::default(),
            placing: Placing::new(settings.seed),
            notes: EventQueue::default(),
            slow: SlowWrites::default(),
            heartbeats,
            busy_since: None,
        };
        // Behind all of them: a rule that looked before would see too little.
        for change in &changes {
            driver.follow(change);
        }
        driver.follow_definitions().await?;
        Ok(driver)
    }

    /// Works until the objects can no longer be followed.
    pub async fn run(mut self) -> Result<()> {
        loop {
            self.absorb().await?;
            if let Turn::Idle(until) = self.work_briefly().await {
                let wait = until.since(self.clock.now()).min(CALM);
                tokio::select! {
                    event = self.informers.wait() => {
                        for news in self.informers.read(&*self.objects, event).await? {
                            self.learn(news);
                        }
                    }
                    finished = self.slow.next() => self.finish_slow(finished),
                    () = tokio::time::sleep(wait) => {}
                }
            }
        }
    }

    /// Most subjects need no write, and cost less than polling all watches.
    async fn work_briefly(&mut self) -> Turn {
        let started = std::time::Instant::now();
        let mut turn = self.work().await;
        while turn == Turn::Worked && started.elapsed() < TIME_SLICE {
            turn = self.work().await;
        }
        // Without a write nothing here waits, and other tasks of this thread would starve.
        tokio::task::yield_now().await;
        turn
    }

    /// Takes in what the watches have to say now. Errors as watching does.
    pub async fn absorb(&mut self) -> Result<bool> {
        let mut any = false;
        for news in self.informers.ready(&*self.objects).await? {
            any |= self.learn(news);
        }
        while let Some(finished) = self.slow.next().now_or_never() {
            self.finish_slow(finished);
            any = true;
        }
        self.follow_definitions().await?;
        Ok(any)
    }

    /// Follows the objects of exactly the custom kinds that are defined.
    async fn follow_definitions(&mut self) -> Result<()> {
        let wanted: BTreeSet<_> = self
            .cache
            .definitions
            .values()
            .filter_map(|kind| kind.custom)
            .collect();
        let followed: BTreeSet<_> = self.informers.rows().filter(|row| row.custom).collect();
        let mut updates: Vec<_> = followed
            .difference(&wanted)
            .flat_map(|row| self.informers.remove(row))
            .collect();
        for row in wanted.difference(&followed) {
            let found = |kind, object| updates.push(CacheUpdate::Is(kind, object));
            self.informers
                .add(&*self.objects, Followed::all(row), found)
                .await?;
        }
        for update in updates {
            self.learn(update);
        }
        Ok(())
    }

    /// Does one piece of work that is due.
    pub async fn work(&mut self) -> Turn {
        let now = self.clock.now();
        self.heartbeats.check_stall(&mut self.cache, now);
        let is_overdue = |since: &mut Time| now.since(*since) >= MAX_BUSY;
        if self.busy_since.take_if(is_overdue).is_some() {
            self.place(now).await;
            self.notes.flush(&*self.objects).await;
            return Turn::Worked;
        }
        if let Some(((rule, subject), since)) = self.queue.pop(now) {
            self.busy_since.get_or_insert(now);
            let name = [("name", self.rules[rule].name())];
            metrics::WAITS.observe(&name, now.since(since));
            let span = tracing::info_span!("reconcile", controller = self.rules[rule].name(), object = %subject);
            self.decide(rule, &subject, now).instrument(span).await;
            metrics::WORKS.observe(&name, self.clock.now().since(now));
            return Turn::Worked;
        }
        self.busy_since = None;
        if self.place(now).await {
            return Turn::Worked;
        }
        if self.notes.flush(&*self.objects).await {
            return Turn::Worked;
        }
        let calm = now.plus(CALM);
        let next = [self.queue.next(), self.placing.next()]
            .into_iter()
            .flatten();
        Turn::Idle(next.min().unwrap_or(calm).min(calm))
    }

    /// What is seen now, for those who check the whole.
    pub fn cache(&self) -> &Cache {
        &self.cache
    }

    async fn decide(&mut self, index: usize, subject: &Ref, now: Time) {
        let key = (index, subject.clone());
        if self.slow.is_busy(&key) {
            return;
        }
        let decision = self.rules[index].decide(&self.cache, subject, now);
        if let Some(again) = decision.again {
            self.queue.push(key.clone(), again);
        }
        if decision.operations.is_empty() {
            return self.succeeded(&key);
        }
        self.carry(self.rules[index].name(), Some(key), decision.operations)
            .await;
    }

    async fn carry(&mut self, manager: &'static str, key: Option<Key>, operations: Vec<Operation>) {
        let mut actions = operations.iter().flat_map(|operation| &operation.actions);
        let creates = actions.any(|action| matches!(action, Action::Create { .. }));
        let (objects, own) = (self.objects.clone(), key.clone());
        let writes = async move {
            let outcome = Carrier::new(&*objects, manager).carry(operations).await;
            Finished {
                manager,
                key: own,
                creates,
                outcome,
            }
        };
        if let Some(finished) = self.slow.run(key, writes.in_current_span().boxed()).await {
            self.finish(finished);
        }
    }

    /// Changes that came while the subject was busy were passed over, so it is looked at again.
    fn finish_slow(&mut self, finished: Finished) {
        let key = finished.key.clone();
        self.finish(finished);
        if let Some(key) = key {
            self.queue.push(key, self.clock.now());
        }
    }

    fn finish(&mut self, finished: Finished) {
        let Finished {
            manager: name,
            key,
            creates,
            outcome,
        } = finished;
        let now = self.clock.now();
        for written in outcome.written {
            self.settle(written);
        }
        for note in outcome.notes {
            // That a node comes or goes is for whoever looks after machines, too.
            if note.about.kind == Kind::of::<Node>() {
                tracing::info!(node = %note.about.name, reason = note.reason, "{}", note.message);
            }
            self.notes.push(name, note, self.clock.now());
        }
        let Some(key) = key else {
            return;
        };
        let subject = &key.1.clone();
        match outcome.failed {
            None => self.succeeded(&key),
            Some(error) => {
                let tries = self.queue.failed(&key);
                metrics::RETRIES.with(&[("name", name)]).inc();
                if tries % WARN_EVERY == WARN_AFTER {
                    tracing::warn!(%error, tries, "{name} keeps failing to reconcile {subject}");
                } else {
                    tracing::debug!(%error, tries, "{name} failed to reconcile {subject}");
                }
                self.queue.hold(key, now.plus(backoff(tries)));
                // Only the user can resolve a refusal by admission or validation, or a broken webhook.
                let is_refusal = matches!(
                    error.kind(),
                    orc_base::Kind::Denied | orc_base::Kind::Invalid | orc_base::Kind::Internal
                );
                if let Some(seen) = self.cache.seen(subject).filter(|_| is_refusal && creates) {
                    let note =
                        EventSpec::warning(subject, &**seen, "FailedCreate", error.to_string());
                    self.notes.push(name, note, now);
                    self.cache
                        .refusals
                        .insert((name, subject.clone()), error.to_string());
                }
            }
        }
    }

    fn succeeded(&mut self, key: &Key) {
        self.queue.succeeded(key);
        self.cache
            .refusals
            .remove(&(self.rules[key.0].name(), key.1.clone()));
    }

    async fn place(&mut self, now: Time) -> bool {
        let batch = self.placing.batch(&self.cache, now);
        if batch.is_empty() {
            return false;
        }
        let carrier = Carrier::new(&*self.objects, placing::NAME);
        let placed = self.placing.decide(&self.cache, batch, now);
        let tried = placed.bindings.len();
        let bound = carrier.bind(placed.bindings).await;
        let failed = bound.refused.len();
        for (result, count) in [
            ("scheduled", tried.saturating_sub(failed)),
            ("error", failed),
            ("unschedulable", placed.tellings.len()),
        ] {
            metrics::ATTEMPTS
                .with(&[("result", result)])
                .inc_by(count as u64);
        }
        self.placing.refuse(&bound.refused, now);
        self.finish(Finished {
            manager: placing::NAME,
            key: None,
            creates: false,
            outcome: bound,
        });
        self.carry(placing::NAME, None, placed.tellings).await;
        true
    }

    /// Takes in what a watch said; whether it was news.
    fn learn(&mut self, news: CacheUpdate) -> bool {
        let change = match news {
            CacheUpdate::Is(kind, object) => self.take(kind, &object),
            CacheUpdate::Gone { target, uid } => {
                let same = |seen: &Arc<crate::cache::Seen>| {
                    uid.is_empty() || seen.meta.uid.as_deref() == Some(uid.as_str())
                };
                let there = self.cache.seen(&target).is_some_and(same);
                self.informers.forget(&target);
                self.slow.note_deleted(&uid);
                there.then(|| self.cache.remove(&target))
            }
        };
        if let Some(change) = &change {
            self.follow(change);
        }
        change.is_some()
    }

    /// Takes in what was written just now.
    fn settle(&mut self, written: execute::Settled) {
        let change = match written {
            execute::Settled::Is(kind, object) => {
                let is_gone = self
                    .slow
                    .was_deleted(object["metadata"]["uid"].as_str().unwrap_or_default());
                if is_gone {
                    None
                } else {
                    self.take(kind, &object)
                }
            }
            execute::Settled::Gone { uid, .. } if self.slow.was_deleted(&uid) => None,
            execute::Settled::Gone {
                target, version, ..
            } => {
                self.informers.bury(&target, version);
                self.cache
                    .seen(&target)
                    .is_some()
                    .then(|| self.cache.remove(&target))
            }
        };
        if let Some(change) = &change {
            self.follow(change);
        }
    }

    /// Takes an object into the world, unless a newer one is there.
    fn take(&mut self, kind: Kind, object: &Value) -> Option<Change> {
        if !self.informers.is_news(&self.cache, kind, object) {
            return None;
        }
        let now = self.clock.now();
        enter(&mut self.cache, &mut self.heartbeats, kind, object, now)
    }

    /// Queues whom a change concerns.
    fn follow(&mut self, change: &Change) {
        let now = self.clock.now();
        for (index, rule) in self.rules.iter().enumerate() {
            for subject in rule.concerns(&self.cache, change) {
                self.queue.push((index, subject), now);
            }
        }
        self.placing.follow(&self.cache, change, now);
        metrics::PENDING
            .with(&[])
            .set(self.placing.waiting() as i64);
    }
}

/// Puts an object into the world; nothing when it cannot be read.
fn enter(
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

/// The wait after that many failures in a row: 10 ms, doubled each time, and at most 30 s.
fn backoff(failures: u32) -> Duration {
    let doubled = 1_u64 << failures.saturating_sub(1).min(16);
    Duration::from_millis(10 * doubled).min(Duration::from_secs(30))
}

fn rules(settings: &Settings) -> Vec<Box<dyn Controller>> {
    vec![
        // First, so that a failover sees the volumes that it adopts.
        Box::new(Volumes),
        Box::new(Binding),
        Box::new(settings.nodes.clone()),
        Box::new(Services),
        Box::new(Deployments),
        Box::new(ReplicaSets::RULE),
        Box::new(ReplicaSets::OF_CONTROLLERS),
        Box::new(DaemonSets),
        Box::new(StatefulSets),
        Box::new(Jobs),
        Box::new(CronJobs),
        Box::new(Disruption),
        Box::new(Mirroring),
        Box::new(LoadBalancers),
        Box::new(Autoscaled),
        Box::new(Routed),
        Box::new(PolicyPeers),
        Box::new(Definitions),
        Box::new(RoleAggregation),
        Box::new(Updates),
        Box::new(Relocations),
        Box::new(settings.pod_gc.clone()),
        Box::new(settings.namespaces.clone()),
        Box::new(Stacks),
        Box::new(Owners),
    ]
}
