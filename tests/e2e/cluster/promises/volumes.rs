//! Tests volume affinity: a service is scheduled on the node that has its data, waits for that node, or
//! follows `orc volume move`.

use super::replay_session;
use crate::support::cluster::{BUSYBOX, Cluster};
use crate::support::lab::wait_until;

#[test]
fn services_stay_with_their_data() {
    let cluster = Cluster::new("volumes", 2, 1);
    cluster
        .run_line("orc swarm update --dispatcher-heartbeat 1s")
        .ok();
    replay_session(&cluster, include_str!("volumes.txt"));
}

/// The test above is its short form.
#[test]
#[ignore = "run `make soak`"]
fn postgres_keeps_its_rows() {
    let image = concat!(env!("CARGO_MANIFEST_DIR"), "/target/vm/images/postgres.tar");
    let steps = format!("$ POSTGRES='{image}'\n{}", include_str!("postgres.txt"));
    replay_session(&Cluster::new("postgres", 3, 1), &steps);
}

#[test]
fn postgres_keeps_its_rows_in_a_stateful_set() {
    let root = env!("CARGO_MANIFEST_DIR");
    let steps = format!(
        "$ POSTGRES='{root}/target/vm/images/postgres.tar' EXAMPLE='{root}/kubernetes-examples/postgres.yaml'\n{}",
        include_str!("postgres_stateful_set.txt")
    );
    replay_session(&Cluster::new("stateful", 1, 2), &steps);
}

/// Kills the daemon that reaches each failpoint: the manager's, the source's or the target's. The service
/// must come back with all its data, and a second move must complete without leftovers.
fn interrupt_moves(failpoints: &[&str]) {
    let cluster = Cluster::new("moves", 1, 2);
    cluster.import("n2");
    cluster.import("n3");
    cluster.write_file(
        "writer.sh",
        "trap exit TERM; while :; do echo $(($(wc -l </data/rows) + 1)) >>/data/rows; sleep 0.1; done",
    );
    cluster
        .run_line_on(
            "n2",
            &format!("orc run --rm -v data:/data {BUSYBOX} touch /data/rows"),
        )
        .ok();
    let holders = || {
        cluster
            .run_line("orc volume ls --cluster --format {{.Node}}:{{.State}}")
            .stdout
    };
    wait_until("the volume is adopted", || {
        (holders() == "n2:available\n").then_some(())
    });
    cluster
        .sh(&format!(
            "orc service create -q --name db --mount source=data,target=/data {BUSYBOX} sh -c \"$(cat writer.sh)\""
        ))
        .ok();
    let mut written = 0;
    let mut check_data = |node: &str| {
        let read = "orc exec $(orc ps -q -f volume=data) cat /data/rows";
        let rows = wait_until(&format!("the service writes on {node}"), || {
            let output = cluster.run_on(node, ["sh", "-c", read]);
            (output.code == 0 && !output.stdout.is_empty()).then_some(output.stdout)
        });
        let numbers: Vec<usize> = rows
            .lines()
            .map(|line| line.parse().expect("parse the row number"))
            .collect();
        assert!(
            numbers.len() >= written,
            "only {} of {written} rows survived",
            numbers.len()
        );
        assert_eq!(numbers, Vec::from_iter(1..=numbers.len()));
        written = numbers.len();
    };
    let (mut from, mut to) = ("n2", "n3");
    for failpoint in failpoints {
        check_data(from);
        let node = match *failpoint {
            "replica.compared" => from,
            "replica.applied" | "install.renamed" => to,
            _ => "n1",
        };
        let file = format!("/orc/run/failpoints/{failpoint}");
        cluster
            .run_line_on(node, &format!("install -D /dev/null {file}"))
            .ok();
        let command = format!("orc volume move data {to}");
        assert_ne!(cluster.run_line(&command).code, 0, "{failpoint}");
        cluster.run_line_on(node, &format!("test ! -e {file}")).ok();
        check_data(if *failpoint == "move.switched" {
            to
        } else {
            from
        });

        wait_until(&command, || {
            (cluster.run_line(&command).code == 0).then_some(())
        });
        check_data(to);
        assert_eq!(holders(), format!("{to}:bound\n"), "{failpoint}");
        for (node, expected) in [(from, ""), (to, "data\n")] {
            let list = "ls -A /orc/data/volumes | grep -v ^k8s_";
            wait_until(&format!("{failpoint} left nothing on {node}"), || {
                (cluster.run_on(node, ["sh", "-c", list]).stdout == expected).then_some(())
            });
        }
        (from, to) = (to, from);
    }
}

#[test]
fn a_sample_of_failpoints_during_a_move() {
    interrupt_moves(&["install.renamed", "move.committed"]);
}

#[test]
#[ignore = "run `make soak`"]
fn all_failpoints_during_a_move() {
    interrupt_moves(&[
        "move.leased",
        "replica.compared",
        "replica.applied",
        "move.copied",
        "move.stopped",
        "move.verified",
        "install.renamed",
        "move.committed",
        "move.switched",
    ]);
}
