//! When silent nodes are marked as down.

use std::time::Duration;

use orc_kube::kinds::NODE;
use orc_kube::{Objects as _, Target};

use super::town::Town;

async fn is_ready(town: &Town, name: &str) -> bool {
    let target = Target::new(&NODE, "", name);
    let node = town.objects.get(&target, "").await.unwrap();
    let mut conditions = node.list(&["status", "conditions"]).iter();
    conditions.find(|one| one["type"] == "Ready").unwrap()["status"] == "True"
}

/// The nodes miss their heartbeats for a while, and then recover.
async fn delay(town: &mut Town, names: &[&str], seconds: u64) {
    let all = town.nodes.clone();
    town.nodes.retain(|name| !names.contains(&name.as_str()));
    town.pass(seconds).await;
    town.nodes = all;
    town.pass(1).await;
}

/// Kills the last node, and returns the seconds until it is marked as down.
async fn detection_time(town: &mut Town) -> u64 {
    let name = town.nodes.pop().unwrap();
    for seconds in 1..=60 {
        town.pass(1).await;
        if !is_ready(town, &name).await {
            return seconds;
        }
    }
    panic!("{name} stays ready");
}

async fn running(nodes: usize) -> Town {
    let mut town = Town::new(nodes).await;
    town.pass(2).await;
    town
}

#[tokio::test]
async fn a_stalled_leader_blames_no_node_but_still_finds_a_dead_one() {
    // After the stall, either a deadline or the leader's own renewal comes first.
    for is_deadline_first in [true, false] {
        let mut town = running(3).await;
        town.clock.advance(Duration::from_secs(60));
        if is_deadline_first {
            town.drive().await;
        }
        town.nodes.truncate(1);
        town.pass(1).await;
        town.nodes.push("n2".into());
        town.pass(6).await;
        assert!(is_ready(&town, "n3").await);
        town.pass(2).await;
        assert!(!is_ready(&town, "n3").await);
        assert!(is_ready(&town, "n1").await && is_ready(&town, "n2").await);
    }
}

#[tokio::test]
async fn shared_delays_extend_the_grace_period_for_a_while() {
    let mut town = running(6).await;
    // Intervals of 5.5 s, then of 15.5 s.
    delay(&mut town, &["n2", "n3"], 5).await;
    assert_eq!(detection_time(&mut town).await, 22);
    delay(&mut town, &["n2", "n3"], 15).await;
    assert!(is_ready(&town, "n2").await && is_ready(&town, "n3").await);
    assert_eq!(detection_time(&mut town).await, 40);
    town.pass(360).await;
    assert_eq!(detection_time(&mut town).await, 8);
}

#[tokio::test]
async fn jitter_outages_and_one_slow_node_do_not_extend_the_grace_period() {
    let mut town = running(4).await;
    delay(&mut town, &["n2", "n3"], 3).await;
    delay(&mut town, &["n2", "n3"], 20).await;
    delay(&mut town, &["n2"], 5).await;
    delay(&mut town, &["n2"], 6).await;
    assert_eq!(detection_time(&mut town).await, 8);
}
