//! Tests of when nodes that miss their heartbeats are marked as down.

use std::time::Duration;

use orc_kube::kinds::NODE;
use orc_kube::{Objects as _, Target};

use super::harness::TestCluster;

async fn is_ready(cluster: &TestCluster, name: &str) -> bool {
    let target = Target::new(&NODE, "", name);
    let node = cluster.objects.get(&target, "").await.unwrap();
    let mut conditions = node.list(&["status", "conditions"]).iter();
    conditions
        .find(|condition| condition["type"] == "Ready")
        .unwrap()["status"]
        == "True"
}

/// The nodes miss their heartbeats for a while, and then recover.
async fn miss_heartbeats(cluster: &mut TestCluster, names: &[&str], seconds: u64) {
    let all = cluster.nodes.clone();
    cluster.nodes.retain(|name| !names.contains(&name.as_str()));
    cluster.advance(seconds).await;
    cluster.nodes = all;
    cluster.advance(1).await;
}

/// Kills the last node, and returns the seconds until it is marked as down.
async fn detection_time(cluster: &mut TestCluster) -> u64 {
    let name = cluster.nodes.pop().unwrap();
    for seconds in 1..=60 {
        cluster.advance(1).await;
        if !is_ready(cluster, &name).await {
            return seconds;
        }
    }
    panic!("{name} was never marked as down");
}

async fn running_cluster(nodes: usize) -> TestCluster {
    let mut cluster = TestCluster::new(nodes).await;
    cluster.advance(2).await;
    cluster
}

#[tokio::test]
async fn stalled_leader_marks_only_dead_nodes_down() {
    // After the stall, either a deadline or the leader's own renewal comes first.
    for is_deadline_first in [true, false] {
        let mut cluster = running_cluster(3).await;
        cluster.clock.advance(Duration::from_secs(60));
        if is_deadline_first {
            cluster.drive().await;
        }
        cluster.nodes.truncate(1);
        cluster.advance(1).await;
        cluster.nodes.push("n2".into());
        cluster.advance(6).await;
        assert!(is_ready(&cluster, "n3").await);
        cluster.advance(2).await;
        assert!(!is_ready(&cluster, "n3").await);
        assert!(is_ready(&cluster, "n1").await && is_ready(&cluster, "n2").await);
    }
}

#[tokio::test]
async fn shared_delays_extend_grace_period_temporarily() {
    let mut cluster = running_cluster(6).await;
    // The delays give heartbeat intervals of 5.5 s, then of 15.5 s.
    miss_heartbeats(&mut cluster, &["n2", "n3"], 5).await;
    assert_eq!(detection_time(&mut cluster).await, 22);
    miss_heartbeats(&mut cluster, &["n2", "n3"], 15).await;
    assert!(is_ready(&cluster, "n2").await && is_ready(&cluster, "n3").await);
    assert_eq!(detection_time(&mut cluster).await, 40);
    cluster.advance(360).await;
    assert_eq!(detection_time(&mut cluster).await, 8);
}

#[tokio::test]
async fn jitter_outages_and_one_slow_node_do_not_extend_the_grace_period() {
    let mut cluster = running_cluster(4).await;
    miss_heartbeats(&mut cluster, &["n2", "n3"], 3).await;
    miss_heartbeats(&mut cluster, &["n2", "n3"], 20).await;
    miss_heartbeats(&mut cluster, &["n2"], 5).await;
    miss_heartbeats(&mut cluster, &["n2"], 6).await;
    assert_eq!(detection_time(&mut cluster).await, 8);
}
