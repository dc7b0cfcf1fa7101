//! Swarm's services over a cluster that lives: the contract, and lives of services.

mod lives;
mod round_trip;
mod town;
mod words;

use self::town::Town;

#[tokio::test]
async fn keeps_what_every_cluster_promises() {
    let town = Town::new(1).await;
    orc_host::contract::cluster::services(&town.swarm, "busybox:latest").await;
}
