//! Tests disaster recovery with `orc swarm recover`: from the last surviving manager, and from a backup.

use std::process::Command;

use crate::support::cluster::{BUSYBOX, Cluster};
use crate::support::lab::wait_until;

#[test]
fn recovers_from_last_manager() {
    let cluster = Cluster::new("recover", 3, 1);
    cluster.deploy_web(2);
    let error = cluster
        .run_line("orc swarm recover --force")
        .expect_failure();
    assert!(error.contains("nothing to recover"), "{error}");
    cluster.host().orc_line("lab kill n2,n3").ok();
    cluster.kubectl("create configmap late").expect_failure();
    let error = cluster.run_line("orc swarm recover").expect_failure();
    assert!(error.contains("not confirmed"), "{error}");
    let output = cluster.run_line("orc swarm recover --force");
    assert!(output.stderr.contains("n2: not responding"), "{output}");
    output.ok();
    cluster.kubectl("create configmap late").ok();
    cluster.wait_for_pods("n1", 2, "n2");

    // The former managers rejoin as workers and can be promoted again.
    cluster.host().orc_line("lab start n2,n3").ok();
    for node in ["n2", "n3", "n4"] {
        let status = "{{.Status}}/{{.ManagerStatus}}";
        cluster.wait_for_node("n1", node, status, "Ready/");
    }
    cluster.run_line("orc node promote n2").ok();
    cluster.wait_for_node("n1", "n2", "{{.ManagerStatus}}", "Reachable");
}

#[test]
fn promotes_a_former_manager_that_missed_its_demotion() {
    let cluster = Cluster::new("repromote", 2, 0);
    cluster.host().orc_line("lab kill n2").ok();
    cluster.kubectl("create configmap late").expect_failure();
    cluster.run_line("orc swarm recover --force").ok();
    let status = "{{.Status}}/{{.ManagerStatus}}";
    cluster.wait_for_node("n1", "n2", status, "Down/");
    cluster.run_line("orc node promote n2").ok();
    cluster.host().orc_line("lab start n2").ok();
    for via in ["n1", "n2"] {
        cluster.wait_for_node(via, "n2", status, "Ready/Reachable");
    }
}

#[test]
fn recovers_from_backup() {
    let cluster = Cluster::new("backup", 1, 1);
    cluster.deploy_web(2);
    cluster
        .kubectl("create secret generic planted --from-literal=key=planted-secret")
        .ok();
    for name in ["kept", "lost"] {
        let create = format!(
            "orc service create -q --init --name data_{name} --label com.docker.stack.namespace=data --mount source={name},target=/v"
        );
        cluster
            .run_line(&format!("{create} {BUSYBOX} sleep 1d"))
            .ok();
    }
    cluster.run_line("orc swarm backup cluster.backup").ok();

    // Secrets are never stored in plaintext. `cGxhbnRlZC1zZWNyZXQ=` is this secret in base64.
    let paths = [
        cluster.host().data_root().join("labs/lab/nodes/n1/data"),
        cluster.host().path().join("cluster.backup"),
    ];
    let found = Command::new("grep")
        .args(["-rlaE", "planted-secret|cGxhbnRlZC1zZWNyZXQ"])
        .args(paths)
        .output();
    let found = String::from_utf8_lossy(&found.expect("run grep").stdout).into_owned();
    assert_eq!(found, "");

    let address = cluster.run_line("docker info -f {{.Swarm.NodeAddr}}").ok();
    cluster.run_line("orc swarm leave --force").ok();
    cluster.run_line("orc volume rm lost").ok();
    let recover = "orc swarm recover --name n1 --from cluster.backup --advertise-addr";
    cluster
        .run_line(&format!("{recover} {}", address.trim()))
        .ok();
    let secret = cluster.kubectl("get secret planted -o jsonpath={.data.key}");
    assert_eq!(secret.ok(), "cGxhbnRlZC1zZWNyZXQ=");
    for node in ["n1", "n2"] {
        cluster.wait_for_node("n1", node, "{{.Status}}", "Ready");
    }
    cluster.wait_for_pods("n1", 2, "");

    // A backup contains no volumes, so a service waits if its data is not on the restored node.
    for (service, expected) in [("kept", "Running"), ("lost", "volume lost is on node n1")] {
        let ps = format!(
            "orc service ps --no-trunc --format {{{{.CurrentState}}}}{{{{.Error}}}} data_{service}"
        );
        wait_until(expected, || {
            cluster
                .run_line(&ps)
                .stdout
                .contains(expected)
                .then_some(())
        });
    }
}
