//! Swarm's services over a cluster that lives: the contract, and lives of services.

mod heartbeats;
mod lives;
mod released;
mod round_trip;
mod town;
mod words;

use orc_kube::kinds::POD;
use orc_kube::{Object, Objects as _, Scope, Target};
use serde_json::json;

use self::town::Town;

#[tokio::test]
async fn keeps_what_every_cluster_promises() {
    let town = Town::new(1).await;
    orc_host::contract::cluster::services(&town.swarm, "busybox:latest").await;
}

#[tokio::test]
async fn busy_controllers_do_not_starve_the_scheduler() {
    let mut town = Town::new(1).await;
    town.drive().await;
    for number in 0..50 {
        let mut pod = Object::new("v1", "Pod", "default", &format!("p{number}"));
        pod.set(
            &["spec", "containers"],
            json!([{ "name": "a", "image": "a" }]),
        );
        town.make(&Scope::inside(&POD, "default"), pod).await;
    }
    // Each pod is a turn's work for the garbage collector alone.
    for _ in 0..10 {
        town.work_slowly().await;
    }
    let target = Target::new(&POD, "default", "p49");
    let pod = town.objects.get(&target, "").await.unwrap();
    assert_eq!(pod.text(&["spec", "nodeName"]), "n1");
}
