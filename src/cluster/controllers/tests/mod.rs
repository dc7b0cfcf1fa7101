//! Controller tests: the cluster state goes in as text, and the operations come out as text.

mod cron_job;
mod csi;
mod daemon_set;
mod deployment;
mod job;
mod namespace;
mod network;
mod node;
mod owners;
mod pod_gc;
mod replica_set;
mod service;
mod stateful;
mod volume;
mod workloads;

use std::path::Path;

use orc_base::Time;
use orc_reconcile::fake::{NOW, cache, reference};

use crate::control::Controller;

/// Reconciles `subject` and returns the operations, one per line.
fn decide(controller: &dyn Controller, subject: &str, state: &str) -> String {
    let decision = controller.decide(&cache(state), &reference(subject), now());
    let lines = decision
        .operations
        .iter()
        .map(|operation| operation.to_string().trim().to_owned());
    let requeue = decision.requeue_time.map(|at| {
        let wait = at.nanos() - now().nanos();
        format!("look again in {} s", wait as f64 / 1e9)
    });
    lines.chain(requeue).collect::<Vec<_>>().join("\n")
}

/// Asserts that the decision equals `expected`, ignoring indentation. `?NAME` refers to a golden file, which
/// `BLESS=1` rewrites.
#[track_caller]
#[expect(clippy::disallowed_methods, reason = "reads and writes golden files")]
fn check(controller: &dyn Controller, subject: &str, state: &str, expected: &str) {
    let actual = decide(controller, subject, state);
    let golden = expected
        .strip_prefix('?')
        .map(|name| Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/{name}.txt")));
    if let Some(path) = golden
        .as_ref()
        .filter(|_| std::env::var_os("BLESS").is_some())
    {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, format!("{actual}\n")).unwrap();
    }
    let expected = match &golden {
        Some(path) => &std::fs::read_to_string(path).unwrap_or_default(),
        None => expected,
    };
    let lines = expected
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let expected = lines.collect::<Vec<_>>().join("\n");
    assert!(
        actual == expected,
        "actual:\n{actual}\n\nexpected:\n{expected}\n"
    );
}

fn now() -> Time {
    NOW.parse().unwrap()
}
