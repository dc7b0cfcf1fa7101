//! Samples all running containers periodically, for the charts and for the usage ledger.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use orc_base::dirs::Dirs;
use orc_base::duty::Duty;
use orc_base::task::blocking;
use orc_base::{Clock, Result, Time};
use orc_engine::Engine;
use orc_host::container::stats::{ContainerStats, Stats};
use orc_host::telemetry::{NodeSample, Sample, Usage};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::ledger::Ledger;
use crate::machine::Machine;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// A request for the latest samples takes new ones if they are older than this.
const MAX_AGE: Duration = Duration::from_secs(4);
/// The limits of each container's sample history.
const MAX_SAMPLES: usize = 360;
const HISTORY_SECONDS: i64 = 3600;

/// The sampler of one host.
pub struct Meter {
    engine: Arc<Engine>,
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<State>>,
}

struct State {
    last_sampled: Option<Instant>,
    machine: (Time, Machine),
    latest: NodeSample,
    series: HashMap<String, Series>,
    ledger: Ledger,
}

#[derive(Default)]
struct Series {
    /// The start of the run that `totals` belong to.
    started: Time,
    sampled_at: Time,
    totals: [u64; 5],
    samples: VecDeque<Sample>,
}

impl Meter {
    /// Opens the ledger in the data root.
    pub fn open(engine: Arc<Engine>, dirs: &Dirs, clock: Arc<dyn Clock>) -> Arc<Self> {
        let state = State {
            last_sampled: None,
            machine: (clock.now(), Machine::read().unwrap_or_default()),
            latest: NodeSample::default(),
            series: HashMap::new(),
            ledger: Ledger::open(dirs.data().join("usage")),
        };
        Arc::new(Self {
            engine,
            clock,
            state: Arc::new(Mutex::new(state)),
        })
    }

    /// Samples periodically until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        Duty::new("resource-meter", SAMPLE_INTERVAL)
            .repeat(|| async { self.latest().await.map(drop) })
            .await;
    }

    /// The latest samples of the host and its running containers.
    pub async fn latest(&self) -> Result<NodeSample> {
        self.with_state(|state, engine, now| {
            if state.last_sampled.is_none_or(|at| at.elapsed() >= MAX_AGE) {
                let container_stats = state.record_usage(engine, now);
                state.sample(&container_stats, Machine::read()?, now);
            }
            Ok(state.latest.clone())
        })
        .await
    }

    /// The sample history of a container, by its full ID.
    pub async fn history(&self, id: &str) -> Result<Vec<Sample>> {
        self.latest().await?;
        let state = self.state.lock().await;
        let series = state.series.get(id);
        Ok(series.map_or_else(Vec::new, |series| series.samples.clone().into()))
    }

    /// The usage between two times, by project and namespace.
    pub async fn usage(&self, since: Time, until: Time) -> Result<Vec<Usage>> {
        self.with_state(move |state, engine, now| {
            state.record_usage(engine, now);
            state.ledger.total(since, until)
        })
        .await
    }

    /// Saves the ledger before the daemon exits.
    pub async fn close(&self) -> Result<()> {
        self.with_state(|state, engine, now| {
            state.record_usage(engine, now);
            state.ledger.save(now)
        })
        .await
    }

    async fn with_state<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut State, &Engine, Time) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let mut state = self.state.clone().lock_owned().await;
        let (engine, now) = (self.engine.clone(), self.clock.now());
        blocking(move || work(&mut state, &engine, now)).await
    }
}

impl State {
    /// Charges the ledger, and returns the stats of the running containers.
    fn record_usage(&mut self, engine: &Engine, now: Time) -> Vec<ContainerStats> {
        // Read in this order, so that the final sample of a container that exits in between is the later one.
        let (running, exited) = (engine.container_totals(), engine.take_final_stats());
        if let Err(error) = self.ledger.charge(&running, &exited, now) {
            tracing::warn!(%error, "save the usage ledger");
        }
        running
    }

    fn sample(&mut self, container_stats: &[ContainerStats], machine: Machine, now: Time) {
        let (previous_time, previous) = std::mem::replace(&mut self.machine, (now, machine));
        let cpu = rate(previous.cpu_ns, machine.cpu_ns, now.since(previous_time)) / 1e9;
        let containers = container_stats.iter().map(|reading| {
            let series = self.series.entry(reading.origin.id.clone()).or_default();
            (reading.origin.id.clone(), series.add(reading))
        });
        let limits = container_stats
            .iter()
            .map(|reading| (reading.origin.id.clone(), reading.stats.memory_limit_bytes));
        self.latest = NodeSample {
            node: String::new(),
            cpus: machine.cpus,
            memory: machine.memory_bytes,
            host: Sample {
                time: now.secs(),
                // Ticks are coarse, so a short interval can exceed the capacity.
                cpu: cpu.min(machine.cpus as f32),
                memory: machine.working_set_bytes,
                ..Sample::default()
            },
            containers: containers.collect(),
            memory_limits: limits
                .filter(|(_, limit)| (1..machine.memory_bytes).contains(limit))
                .collect(),
            disk: None,
        };
        self.series.retain(|_, series| series.expire(now));
        self.last_sampled = Some(Instant::now());
    }
}

impl Series {
    fn add(&mut self, ContainerStats { started, stats, .. }: &ContainerStats) -> Sample {
        if self.started != *started {
            (self.started, self.sampled_at, self.totals) = (*started, *started, [0; 5]);
        }
        let (totals, elapsed) = (totals(stats), stats.read_at.since(self.sampled_at));
        let [cpu_ns, received, sent, sampled_at, written] =
            std::array::from_fn(|index| rate(self.totals[index], totals[index], elapsed));
        let sample = Sample {
            time: stats.read_at.secs(),
            cpu: cpu_ns / 1e9,
            memory: stats.memory_used_bytes(),
            // Skip the first sample of a run: a pod's interface counters predate a restarted container.
            network: if self.sampled_at == *started {
                [0.0; 2]
            } else {
                [received, sent]
            },
            disk: [sampled_at, written],
        };
        (self.sampled_at, self.totals) = (stats.read_at, totals);
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        sample
    }

    /// Drops old samples; returns whether any are left.
    fn expire(&mut self, now: Time) -> bool {
        let is_old = |sample: &mut Sample| now.secs() - sample.time > HISTORY_SECONDS;
        while self.samples.pop_front_if(is_old).is_some() {}
        !self.samples.is_empty()
    }
}

fn totals(stats: &Stats) -> [u64; 5] {
    let interfaces = || stats.networks.values();
    [
        stats.cpu_ns.unwrap_or(0),
        interfaces().map(|interface| interface.received_bytes).sum(),
        interfaces().map(|interface| interface.sent_bytes).sum(),
        stats.read_bytes.unwrap_or(0),
        stats.written_bytes.unwrap_or(0),
    ]
}

/// The increase per second.
fn rate(before: u64, after: u64, elapsed: Duration) -> f32 {
    if elapsed.is_zero() {
        return 0.0;
    }
    after.saturating_sub(before) as f32 / elapsed.as_secs_f32()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container_stats(started: i64, sampled_at: i64, cpu_seconds: u64) -> ContainerStats {
        ContainerStats {
            started: Time::from_secs(started),
            stats: Stats {
                read_at: Time::from_secs(sampled_at),
                cpu_ns: Some(cpu_seconds * 1_000_000_000),
                ..Stats::default()
            },
            ..ContainerStats::default()
        }
    }

    #[test]
    fn rates_start_at_each_run() {
        let mut series = Series::default();
        assert_eq!(series.add(&container_stats(100, 104, 2)).cpu, 0.5);
        assert_eq!(series.add(&container_stats(100, 108, 10)).cpu, 2.0);
        assert_eq!(series.add(&container_stats(110, 114, 1)).cpu, 0.25);
    }

    #[test]
    fn history_is_bounded_in_length_and_age() {
        let mut series = Series::default();
        for second in 1..=1000 {
            series.add(&container_stats(0, second, 0));
        }
        assert_eq!(series.samples.len(), MAX_SAMPLES);
        assert!(series.expire(Time::from_secs(4600)));
        assert_eq!(series.samples.len(), 1);
        assert!(!series.expire(Time::from_secs(4601)));
    }
}
