//! Deterministic simulation of the store under injected faults. Time is virtual, and the seed determines the
//! whole run.
//!
//! `world` holds the members, their disks and the network. `faults` injects failures while `clients` read and
//! write and `watchers` watch. `linearizability` and `watchers` then check the results. `SIM_SEED=n` runs one
//! seed, and `SIM_SEEDS=n` runs `n` seeds starting at `SIM_FIRST`.

mod clients;
mod disk;
mod faults;
mod history;
mod linearizability;
pub(crate) mod runtime;
mod timers;
pub(crate) mod watch_channel;
mod watchers;
mod world;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::sim::history::Stats;
use crate::sim::runtime::SimRng;
use crate::sim::world::World;

const FAULT_DURATION: Duration = Duration::from_secs(6);
/// How long the cluster may take to recover after the last fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs one seed. The error describes the violation.
fn run(seed: u64) -> Result<Stats, String> {
    simulate(seed, run_scenario)
}

fn simulate<T: Send + 'static>(
    seed: u64,
    scenario: impl AsyncFnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let work = move || {
        SimRng::seed(seed);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        runtime
            .expect("create the tokio runtime")
            .block_on(scenario())
    };
    // Use a new thread, so that no thread-local state is left from an earlier seed.
    let thread = std::thread::Builder::new().name(format!("seed-{seed}"));
    let thread = thread.spawn(work).expect("spawn the simulation thread");
    let result = thread.join().unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(format!("panic: {}", text.unwrap_or_default()))
    });
    result.map_err(|error| format!("seed {seed}: {error}"))
}

async fn run_scenario() -> Result<Stats, String> {
    let world = World::new(3 + 2 * SimRng::below(2)).await;
    let clients = clients::start(&world, 5);
    let watchers = watchers::start(&world);
    let faults = faults::run(&world, FAULT_DURATION).await;
    world.heal().await;
    world.wait_until_writable(RECOVERY_TIMEOUT).await?;
    let history = clients.stop().await;
    world.wait_until_writable(RECOVERY_TIMEOUT).await?;
    let watched = watchers.stop().await;
    world.wait_until_converged(RECOVERY_TIMEOUT).await?;
    world.check_violations()?;
    let events = watchers::check(&watched, &history)?;
    linearizability::check(&history)?;
    Ok(Stats {
        faults,
        events,
        ..history.stats()
    })
}

fn env_number(name: &str, default: u64) -> u64 {
    let value = std::env::var(name).ok();
    value.map_or(default, |text| {
        text.parse().expect("the variable must be a number")
    })
}

/// Runs seeds on two threads. On the first failure, panics with the command that reproduces it.
fn run_all(first: u64, count: u64) -> Stats {
    let next = AtomicU64::new(first);
    let started = Instant::now();
    let worker = || {
        let mut sum = Stats::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count {
                return sum;
            }
            match run(seed) {
                Ok(stats) => {
                    sum.acknowledged += stats.acknowledged;
                    sum.unknown += stats.unknown;
                    sum.rejected += stats.rejected;
                    sum.reads += stats.reads;
                    sum.events += stats.events;
                    sum.faults += stats.faults;
                }
                Err(error) => panic!(
                    "{error}; reproduce with: SIM_SEED={seed} cargo test -p orc-store --lib sim::seeds"
                ),
            }
        }
    };
    let sums: Vec<Stats> = std::thread::scope(|scope| {
        let threads = [scope.spawn(worker), scope.spawn(worker)];
        threads
            .map(|thread| {
                thread
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
            .to_vec()
    });
    let add = |field: fn(&Stats) -> usize| sums.iter().map(field).sum::<usize>();
    let stats = Stats {
        acknowledged: add(|t| t.acknowledged),
        unknown: add(|t| t.unknown),
        rejected: add(|t| t.rejected),
        reads: add(|t| t.reads),
        events: add(|t| t.events),
        faults: add(|t| t.faults),
        history_hash: 0,
    };
    println!(
        "{count} seeds from {first} in {:.0} s: {} writes acknowledged, {} refused, {} unknown, {} reads, \
         {} events watched, {} faults",
        started.elapsed().as_secs_f32(),
        stats.acknowledged,
        stats.rejected,
        stats.unknown,
        stats.reads,
        stats.events,
        stats.faults
    );
    stats
}

#[test]
fn seeds() {
    if let Ok(seed) = std::env::var("SIM_SEED") {
        let seed = seed.parse().expect("SIM_SEED must be a number");
        println!("{:?}", run(seed).unwrap_or_else(|error| panic!("{error}")));
        return;
    }
    let count = env_number("SIM_SEEDS", 50);
    let stats = run_all(env_number("SIM_FIRST", 1), count);
    // The run is meaningful only if faults were injected and writes succeeded.
    assert!(stats.acknowledged as u64 > count * 10);
    assert!(stats.faults as u64 > count * 3);
}

#[test]
fn same_seed_gives_same_run() {
    assert_eq!(run(7).unwrap(), run(7).unwrap());
}
