//! Tests that a rolling update under load drops no requests.

use crate::e2e::cluster::CLUSTER;
use crate::e2e::cluster::promises::{wait_for_stdout, web_manifest};
use crate::support::lab::wait_until;

/// Sends requests to a Service until the file `rolled` exists. Prints one line per failure, then the request
/// count. It starts once its node has the new Service, which the rollout's status does not imply.
const CLIENT_SCRIPT: &str = r#"
    until curl -s --max-time 2 -o /dev/null http://ADDRESS/; do sleep 0.2; done
    touch asking-NODE
    asked=0
    while [ ! -e rolled ]; do
        asked=$((asked + 1))
        curl -fsS --connect-timeout 5 --max-time 30 -o /dev/null http://ADDRESS/ 2>&1
    done
    echo "asked $asked""#;

#[test]
fn lose_no_request() {
    let cluster = CLUSTER.get();
    cluster.kubectl("create namespace rolling").ok();
    // On a saturated host, probes with the default timeout could take all replicas out of the Service.
    let manifest =
        web_manifest(10).replace("periodSeconds: 1", "periodSeconds: 1, timeoutSeconds: 30");
    cluster.write_file("rolling.yaml", &manifest);
    cluster.kubectl("apply -n rolling -f rolling.yaml").ok();
    let status = "rollout status -n rolling deployment web --timeout=100s";
    cluster.kubectl(status).ok();
    let address = cluster.kubectl("get service web -n rolling -o jsonpath={.spec.clusterIP}");
    let script = CLIENT_SCRIPT.replace("ADDRESS", &address.ok());
    let clients = ["n1", "n5"].map(|node| {
        let client = cluster.spawn_on(node, &script.replace("NODE", node));
        let marker = cluster.host().path().join(format!("asking-{node}"));
        wait_until("the client reaches the Service", || {
            marker.exists().then_some(())
        });
        client
    });
    cluster
        .kubectl("set env -n rolling deployment web VERSION=2")
        .ok();
    cluster.kubectl(status).ok();
    // The rollout is complete before the last old pods have stopped.
    wait_until("the old pods are gone", || {
        let pods = cluster.kubectl("get pods -n rolling -o name").ok();
        (pods.lines().count() == 10).then_some(())
    });
    cluster.write_file("rolled", "");
    for client in clients {
        let log = wait_for_stdout(client);
        assert_eq!(log.lines().count(), 1, "{log}");
    }
    cluster
        .kubectl("delete namespace rolling --wait=false")
        .ok();
}
