//! One simulation run: the cluster, its clock and the schedule of events.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use orc_apiserver::{LocalObjects, Settings as ApiSettings};
use orc_base::clock::FakeClock;
use orc_base::{Clock, Time};
use orc_controllers::driver::{Driver, Settings, WorkResult};
use orc_kube::kinds::NAMESPACE;
use orc_kube::{Object, Objects, Scope, WriteOptions};
use orc_reconcile::cache::Cache;
use orc_reconcile::informer::{self, CacheUpdate, Informers};
use orc_store::MemoryStore;
use serde_json::json;

use super::agent::FakeAgent;
use super::chaos::{Chaos, Rng};
use super::checks::Checks;
use super::user;

const NODE_COUNT: u64 = 4;
/// How long users and faults are active. The cluster then has `CONVERGENCE_TIMEOUT` to converge.
const FAULT_PERIOD: Duration = Duration::from_secs(30);
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(240);
const CLOCK_STEP: Duration = Duration::from_millis(100);
/// The maximum number of driver iterations per clock step. More indicates an endless loop.
const MAX_ITERATIONS: usize = 2000;

/// A cluster driven by random events.
pub(super) struct Simulation {
    seed: u64,
    rng: Rng,
    clock: Arc<FakeClock>,
    objects: LocalObjects,
    chaos: Arc<Chaos>,
    driver: Option<Driver>,
    agents: Vec<FakeAgent>,
    informers: Informers,
    /// The state as seen by a passive observer.
    cache: Cache,
    checks: Checks,
    fault_free: bool,
    /// Steps, pods started, controller crashes and failed writes.
    pub(super) stats: [u64; 4],
}

impl Simulation {
    pub(super) async fn new(seed: u64) -> Self {
        let clock = Arc::new(FakeClock::at("2026-01-01T00:00:00Z".parse().unwrap()));
        let store = Arc::new(MemoryStore::default());
        let objects = LocalObjects::new(store, clock.clone(), ApiSettings::default());
        for name in ["default", "kube-node-lease"] {
            let namespace = Object::from_value(json!({
                "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name },
            }));
            let scope = Scope::all(&NAMESPACE);
            objects
                .create(&scope, namespace.unwrap(), &WriteOptions::by("sim"))
                .await
                .unwrap();
        }
        // A third of all runs are fault-free, which allows stronger invariants.
        let fault_free = seed.is_multiple_of(3);
        let agents: Vec<FakeAgent> = (1..=NODE_COUNT)
            .map(|number| FakeAgent::new(number, fault_free))
            .collect();
        for agent in &agents {
            agent.join(&objects, clock.now()).await;
        }
        let chaos = Arc::new(Chaos::new(
            objects.clone(),
            seed,
            if fault_free { 0 } else { 5 },
        ));
        let mut cache = Cache::new(informer::kinds());
        let informers = Informers::open(&objects, informer::watch_all(), |kind, object| {
            cache.set(kind, &object).unwrap();
        });
        let informers = informers.await.unwrap();
        Self {
            seed,
            rng: Rng::new(seed),
            clock,
            objects,
            chaos,
            driver: None,
            agents,
            informers,
            cache,
            checks: Checks::new(fault_free),
            fault_free,
            stats: [0; 4],
        }
    }

    /// Runs user actions and faults.
    pub(super) async fn run(&mut self) {
        let end = self.clock.now().plus(FAULT_PERIOD);
        user::create_initial_objects(&self.objects, &mut self.rng).await;
        while self.clock.now() < end {
            if self.rng.chance(if self.fault_free { 2 } else { 12 }) {
                user::act(&self.objects, &self.cache, &mut self.rng, self.fault_free).await;
            }
            if !self.fault_free {
                self.inject_fault();
            }
            self.step().await;
        }
    }

    /// Repairs the nodes and stops crashing the controllers, then asserts that the cluster converges.
    pub(super) async fn converge(&mut self) {
        self.chaos.crash_after(-1);
        user::unblock(&self.objects, &self.cache).await;
        for agent in &mut self.agents {
            (agent.alive, agent.connected, agent.fault_free) = (true, true, true);
        }
        let end = self.clock.now().plus(CONVERGENCE_TIMEOUT);
        let mut errors = String::new();
        while self.clock.now() < end {
            self.step().await;
            errors = super::checks::convergence_errors(&self.cache);
            if errors.is_empty() {
                break;
            }
        }
        assert!(
            errors.is_empty(),
            "seed {}: the cluster did not converge:\n{errors}",
            self.seed
        );
        self.stats[1] = self.agents.iter().map(|agent| agent.pods_started).sum();
        self.stats[3] = self.chaos.faults.load(Ordering::SeqCst);
    }

    fn inject_fault(&mut self) {
        let index = usize::try_from(self.rng.below(NODE_COUNT)).unwrap();
        let agent = &mut self.agents[index];
        match self.rng.below(400) {
            0..4 => agent.crash(),
            4..12 => agent.alive = true,
            12..16 => agent.connected = false,
            16..24 => agent.connected = true,
            24..30 => {
                let writes = 1 + self.rng.below(20);
                self.chaos.crash_after(i64::try_from(writes).unwrap());
            }
            _ => {}
        }
    }

    async fn step(&mut self) {
        self.stats[0] += 1;
        tokio::task::yield_now().await;
        self.clock.advance(CLOCK_STEP);
        let now: Time = self.clock.now();
        let mut changed = self.sync_cache().await;
        for agent in &mut self.agents {
            agent
                .tick(&self.objects, &self.cache, &mut self.rng, now)
                .await;
        }
        self.drive().await;
        changed |= self.sync_cache().await;
        if changed && let Some(errors) = self.checks.check_invariants(&self.cache) {
            panic!("seed {} at {now}: {errors}", self.seed);
        }
    }

    /// Runs the controllers until they are idle or crash.
    async fn drive(&mut self) {
        let mut driver = match self.driver.take() {
            Some(driver) => driver,
            None => {
                let settings = Settings {
                    seed: self.seed,
                    ..Settings::default()
                };
                Driver::start(self.chaos.clone(), self.clock.clone(), settings)
                    .await
                    .unwrap()
            }
        };
        for _ in 0..MAX_ITERATIONS {
            driver.apply_pending().await.unwrap();
            let turn = driver.work().await;
            assert!(!driver.has_panicked());
            if self.chaos.has_crashed() {
                self.chaos.crash_after(-1);
                self.stats[2] += 1;
                return;
            }
            if matches!(turn, WorkResult::Idle(_)) {
                self.driver = Some(driver);
                return;
            }
        }
        panic!("seed {}: the controllers never became idle", self.seed);
    }

    /// Applies pending watch events to the cache. Returns whether there were any.
    async fn sync_cache(&mut self) -> bool {
        let mut changed = false;
        loop {
            let updates = self.informers.poll_ready(&self.objects).await.unwrap();
            if updates.is_empty() {
                return changed;
            }
            changed = true;
            for item in updates {
                match item {
                    CacheUpdate::Upsert(kind, object) => {
                        self.cache.set(kind, &object).unwrap();
                    }
                    CacheUpdate::Deleted { target, .. } => {
                        self.cache.remove(&target);
                    }
                }
            }
        }
    }
}
