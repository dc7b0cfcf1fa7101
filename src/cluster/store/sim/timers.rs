//! The default timers on slow networks and during a failover, in simulated time.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::model::Precondition;
use crate::sim::runtime::SimRng;
use crate::sim::simulate;
use crate::sim::world::World;
use crate::{Change, CommitResult, Consistency, Key, RaftStore, Store as _, Transaction};

/// Creates a key. The precondition fails if the transaction is applied twice.
async fn create(store: &RaftStore, name: &str) -> Key {
    let key = Key::new(name).unwrap();
    let transaction = Transaction {
        preconditions: vec![Precondition::Absent(key.clone())],
        changes: vec![Change::Put(key.clone(), "value".into())],
    };
    let result = store.commit(transaction).await.unwrap();
    assert!(
        matches!(result, CommitResult::Committed { .. }),
        "{result:?}"
    );
    key
}

#[test]
fn a_round_trip_of_150_ms_causes_no_election_and_no_failure() {
    for seed in 1..=3 {
        let scenario = async || {
            let world = World::new(3).await;
            world.set_round_trip(Duration::from_millis(150));
            let term = world.store(1).unwrap().status().term;
            for round in 0..30 {
                let store = world.store(1 + round % 3).unwrap();
                let key = create(&store, &format!("key-{round}")).await;
                sleep(Duration::from_millis(SimRng::below(2000))).await;
                store.get(&key, Consistency::Latest).await.unwrap();
                assert_eq!(store.status().term, term);
            }
            world.crash(1);
            create(&world.store(2).unwrap(), "after-failover").await;
            Ok(())
        };
        simulate(seed, scenario).unwrap();
    }
}

#[test]
fn write_during_failover_commits_once_with_median_under_a_second() {
    let scenario = async || {
        let world = World::new(3).await;
        sleep(Duration::from_millis(1000 + SimRng::below(1000))).await;
        let (store, started) = (world.store(2).unwrap(), Instant::now());
        // The leader fails before it has the write, or before it replies, or just after.
        let crash = async {
            sleep(Duration::from_millis(SimRng::below(8))).await;
            world.crash(1);
        };
        tokio::join!(create(&store, "during"), crash);
        create(&store, "after").await;
        Ok(started.elapsed())
    };
    let mut times = Vec::from_iter((1..=41).map(|seed| simulate(seed, scenario).unwrap()));
    times.sort();
    // Real hosts need about 100 ms more, for connections, syncs and scheduling.
    assert!(times[20] <= Duration::from_millis(920), "{times:?}");
}
