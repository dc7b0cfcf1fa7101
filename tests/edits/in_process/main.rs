//! Runs the sequences through the real client, jobs, planner and record, on fake engines with real directories.
//!
//! Most seeds use a fake cluster of one node, which is fast. The others use three nodes with the real API server,
//! controllers, agents and backups, reached through the real protocol.

mod commands;
mod disk;
mod editor;
mod membership;
mod one_node;
mod three_nodes;
mod world;
mod writers;

use crate::world::World;

/// The system's allocator takes a seventh of these tests' time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Two tests share the seeds, so that they run in parallel.
fn check_every_other_seed(offset: usize) {
    for seed in orc_edits::seeds(2000).skip(offset).step_by(2) {
        orc_edits::run(&mut World::with_one_node(), seed, 20);
    }
}

#[test]
fn edits_match_the_model() {
    check_every_other_seed(0);
}

#[test]
fn more_edits_match_the_model() {
    check_every_other_seed(1);
}

#[test]
fn pushed_edits_match_the_model() {
    for seed in orc_edits::seeds(100) {
        orc_edits::run_with_pushes(&mut World::with_one_node(), seed, 3);
    }
}

#[test]
fn on_three_nodes_edits_match_the_model() {
    for seed in orc_edits::seeds(25) {
        orc_edits::run_on_cluster(&mut World::with_three_nodes(), seed, false);
    }
}

#[test]
fn on_three_nodes_an_editors_edits_match_the_model() {
    for seed in orc_edits::seeds(25) {
        orc_edits::run_on_cluster(&mut World::with_three_nodes(), seed, true);
    }
}
