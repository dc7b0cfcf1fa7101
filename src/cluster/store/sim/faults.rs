//! Fault injection: crashes with torn writes, partitions, slow and failing disks, and membership changes.

use std::time::Duration;

use tokio::task::JoinSet;

use crate::sim::runtime::SimRng;
use crate::sim::world::{World, peer};
use crate::transport::NodeId;

/// Injects random faults for `duration`, and returns their number.
pub(crate) async fn run(world: &World, duration: Duration) -> usize {
    let end = tokio::time::Instant::now() + duration;
    let mut faults = FaultInjector {
        world: world.clone(),
        last_node_id: 100,
        background: JoinSet::new(),
    };
    let mut count = 0;
    while tokio::time::Instant::now() < end {
        sleep_random(50, 700).await;
        faults.inject_random().await;
        count += 1;
    }
    while faults.background.join_next().await.is_some() {}
    count
}

struct FaultInjector {
    world: World,
    /// The ID of the most recently added member.
    last_node_id: NodeId,
    background: JoinSet<()>,
}

async fn sleep_random(min_millis: u64, max_millis: u64) {
    let millis = min_millis + SimRng::below(max_millis - min_millis);
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

impl FaultInjector {
    /// Runs a fault in the background, so that it overlaps with later ones.
    fn spawn_fault<F>(&mut self, fault: impl FnOnce(World) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let fault = tokio::time::timeout(Duration::from_secs(5), fault(self.world.clone()));
        self.background.spawn(async move {
            let _ = fault.await;
        });
    }

    async fn inject_random(&mut self) {
        let world = self.world.clone();
        let world = &world;
        match SimRng::below(13) {
            0 | 1 => self.spawn_fault(|world| async move {
                let node = random_node(&world);
                world.crash(node);
                sleep_random(10, 2500).await;
                world.start(node).await;
            }),
            2 => {
                let nodes = world.nodes();
                for node in &nodes {
                    world.crash(*node);
                }
                sleep_random(10, 500).await;
                for node in nodes {
                    world.start(node).await;
                }
            }
            3 | 4 => partition(world),
            5 => {
                let (from, to) = (random_node(world), random_node(world));
                world.block_link(from, to);
            }
            6 => isolate_leader(world),
            7 | 8 => world.heal_network(),
            9 => {
                let node = random_node(world);
                world.slow_disk(node, Duration::from_millis(5 + SimRng::below(120)));
            }
            10 => self.spawn_fault(|world| async move {
                let node = random_node(&world);
                world.stop(node).await;
                sleep_random(10, 1000).await;
                world.start(node).await;
            }),
            11 => self.spawn_fault(|world| async move {
                let node = random_node(&world);
                world.fail_disk(node);
                sleep_random(100, 1000).await;
                world.crash(node);
                world.start(node).await;
            }),
            _ => {
                self.last_node_id += 1;
                let node = self.last_node_id;
                self.spawn_fault(move |world| async move {
                    match world.voters().await.len() {
                        0..=3 => add_voter(&world, node).await,
                        _ => remove_voter(&world).await,
                    }
                });
            }
        }
    }
}

fn random_node(world: &World) -> NodeId {
    let nodes = world.nodes();
    nodes[SimRng::below(nodes.len() as u64) as usize]
}

fn partition(world: &World) {
    let (left, right): (Vec<_>, Vec<_>) =
        world.nodes().into_iter().partition(|_| SimRng::chance(50));
    for a in &left {
        for b in &right {
            world.block_link(*a, *b);
            world.block_link(*b, *a);
        }
    }
}

fn isolate_leader(world: &World) {
    let Some(leader) = world.random_store().and_then(|store| store.status().leader) else {
        return;
    };
    let bidirectional = SimRng::chance(50);
    for node in world.nodes().into_iter().filter(|node| *node != leader) {
        world.block_link(leader, node);
        if bidirectional {
            world.block_link(node, leader);
        }
    }
}

async fn add_voter(world: &World, node: NodeId) {
    world.start(node).await;
    let Some(store) = world.random_store() else {
        return;
    };
    let added = store.add_learner(peer(node)).await;
    world.trace(&format!("add {node}: {added:?}"));
    if added.is_ok() {
        let promoted = store.promote(node).await;
        world.trace(&format!("promote {node}: {promoted:?}"));
    }
}

async fn remove_voter(world: &World) {
    let voters = world.voters().await;
    let node = voters[SimRng::below(voters.len() as u64) as usize];
    let Some(store) = world.random_store() else {
        return;
    };
    let removed = store.remove(node).await;
    world.trace(&format!("remove {node}: {removed:?}"));
    if removed.is_ok() {
        world.decommission(node);
    }
}
