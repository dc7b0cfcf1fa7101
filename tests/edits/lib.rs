//! Generates sequences of edits to the project `shop` and of commands on it, and checks a [`System`] against a model.
//!
//! The model uses none of orc's code. It says which version of each service runs, and which rows that must see.
//! No directory may have two writers at any moment, except for the replicas of a scaled service. A good revision has run,
//! a rollback does not depend on the checkout, and every command ends.

mod cluster;
pub mod data;
mod generator;
mod held;
mod model;
mod pushes;

use std::collections::BTreeMap;
use std::ops::Range;

pub use cluster::{ClusterSystem, run_on_cluster};
pub use generator::run;
pub use held::Contents;
pub use pushes::run_with_pushes;

/// Defines the shell functions `rows` and `append ROW` in the container of any service.
pub const ROWS: &str = "if [ -n \"$PGDATA\" ]; then \
        for _ in $(seq 1000); do pg_isready -qh /tmp && break; sleep 0.1; done; \
        rows() { psql -h /tmp -Atc \"select n from rows order by id\"; }; \
        append() { psql -h /tmp -qc \"insert into rows (n) values ($1)\"; }; \
    else \
        rows() { [ ! -e /data/rows ] || cat /data/rows; }; \
        append() { [ ! -d /data ] || echo $1 >>/data/rows; }; \
    fi";

/// The label of a service with data that asks for `start-first`, and has one replica.
pub const STARTS_FIRST: &str = "starts-first";

#[derive(Debug, Clone)]
pub enum Command {
    /// With `--wait`.
    Up {
        service: Option<String>,
        remove_orphans: bool,
        scale: Option<(String, u64)>,
    },
    /// `up` of one service, whose client is killed once the new version runs.
    KilledUp {
        service: String,
        version: u32,
    },
    /// `up --remove-orphans`, whose job ends after that many steps, as it does with its daemon. Unless the daemon resumes
    /// it, the user runs it again.
    RestartedUp {
        steps: u32,
    },
    /// `up --remove-orphans` on the other target.
    HandOver {
        to_cluster: bool,
    },
    /// The checkout may be damaged.
    Rollback {
        has_checkout: bool,
    },
    /// Commits the file to the project's Git source, and waits for the run that a poll starts.
    Push,
    /// Appends a row in a one-off container.
    Run {
        service: String,
        row: u32,
    },
    /// `up` of the project `copy`, which must fail.
    UpCopy,
    /// Changes nothing, and prints the warnings of `up`.
    Plan,
    Down,
    /// `down -v` of a protected environment, with only the project's name and without a confirmation.
    UnconfirmedDown,
    Prune,
    /// Kills a worker, and starts it again.
    LoseNode,
}

/// The `--env-name` for a command that reads `file`.
pub fn environment(file: &str) -> Option<&'static str> {
    file.contains("x-orc-environments").then_some("live")
}

/// What the user grants a source: the absolute paths of the file that they last deployed themselves.
pub fn grants(file: &str) -> impl Iterator<Item = String> {
    let mounts = file.split('\'').filter(|text| text.starts_with('/'));
    mounts.filter_map(|mount| Some(format!("bind={}", mount.split_once(':')?.0)))
}

/// A running service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seen {
    /// Its variable `V`.
    pub version: u32,
    pub replicas: u64,
    pub port: Option<u16>,
    /// The content of `/data/rows`, or of the database's table.
    pub rows: Vec<u32>,
}

pub trait System {
    /// Whether it has real containers and several nodes. Only then [`run`] uses `Run` and `LoseNode`, and not `RestartedUp`.
    const IS_LAB: bool;

    /// The directory for checkouts and absolute paths.
    fn root(&self) -> String;
    fn rename(&mut self, from: &str, to: &str);
    /// Writes the Compose file to `directory` and runs the command there. Returns its success and its messages.
    fn execute(&mut self, directory: &str, file: &str, command: &Command) -> (bool, String);
    /// Returns what runs, and then appends `row` to the data of each service.
    fn observe(&mut self, row: u32) -> BTreeMap<String, Seen>;
    /// The versions of the services in the revisions that a rollback may return to, if the system can tell.
    fn good_versions(&mut self) -> Vec<(String, u32)> {
        Vec::new()
    }
}

/// `SEEDS` seeds from `FIRST_SEED` on.
pub fn seeds(default_count: u64) -> Range<u64> {
    let setting = |name: &str| {
        Some(
            std::env::var(name)
                .ok()?
                .parse()
                .expect("the variable must be a number"),
        )
    };
    let first = setting("FIRST_SEED").unwrap_or(1);
    first..first + setting("SEEDS").unwrap_or(default_count)
}
