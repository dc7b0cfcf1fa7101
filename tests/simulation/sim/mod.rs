//! Seeded simulation of a whole cluster: users, nodes and faults around the controller driver.
//!
//! Each run has one thread, one random number generator, and a clock that only the simulation advances. A
//! seed determines the run except for the UIDs, which the API draws at random and which affect names and
//! tie-breaks. Objects live in the real API (`LocalObjects` over `MemoryStore`); nodes are fakes that "run"
//! pods with delays and failures. Invariants are checked after every step, and convergence is checked once
//! the faults stop.
//!
//! `SIM_SEED=n` repeats one run, and `SIM_SEEDS=n` runs `n` seeds.

mod agent;
pub(super) mod chaos;
mod checks;
mod simulation;
mod user;

use crate::sim::simulation::Simulation;

/// The default number of runs in `cargo test`.
const SEEDS: u64 = 16;

fn seeds() -> Vec<u64> {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse::<u64>().ok())
    };
    match number("SIM_SEED") {
        Some(seed) => vec![seed],
        None => (1..=number("SIM_SEEDS").unwrap_or(SEEDS)).collect(),
    }
}

/// Runs one simulation and returns its statistics.
fn simulate(seed: u64) -> [u64; 4] {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut simulation = Simulation::new(seed).await;
        simulation.run().await;
        simulation.converge().await;
        simulation.stats
    })
}

#[test]
fn converges_under_random_faults() {
    let seeds = seeds();
    // Each run is single-threaded, so two can run in parallel.
    let (odd, even): (Vec<u64>, Vec<u64>) = seeds.iter().partition(|seed| *seed % 2 == 1);
    let simulate_all = |seeds: Vec<u64>| seeds.into_iter().map(simulate).collect::<Vec<_>>();
    let other = std::thread::spawn(move || simulate_all(even));
    let mut stats = simulate_all(odd);
    stats.extend(
        other
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
    );
    let sum = |part: usize| stats.iter().map(|run_stats| run_stats[part]).sum::<u64>();
    let (pods, killed, failed) = (sum(1), sum(2), sum(3));
    println!(
        "{} steps, {pods} pods run, {killed} controllers killed, {failed} writes failed",
        sum(0)
    );
    assert!(pods > 0, "no pods were started");
    assert!(
        seeds.len() < 10 || killed > 0 && failed > 0,
        "no controller crash or no write failure was injected"
    );
}
