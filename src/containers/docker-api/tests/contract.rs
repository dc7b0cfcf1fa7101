//! Runs the host and cluster contract suites through the client and the server.

use std::sync::Arc;

use orc_host::contract;
use orc_host::swarm::{InitSpec, Membership};

use crate::tests::support::Server;

#[tokio::test(flavor = "multi_thread")]
async fn client_satisfies_the_host_contract() {
    let server = Server::start();
    contract::run_all(Arc::new(server.client().await), "busybox:latest").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_satisfies_the_cluster_contract() {
    let server = Server::start();
    let client = Arc::new(server.client().await);
    contract::cluster::membership(client.clone()).await;
    client.init(&InitSpec::default()).await.unwrap();
    contract::cluster::services(&*client, "busybox:latest").await;
}
