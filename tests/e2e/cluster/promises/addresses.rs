//! Tests that a cluster keeps working when its nodes' IP addresses change.

use orc_transcript::replay;

use super::replay_session;
use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

const HELPERS: &str = include_str!("addresses.txt");

#[test]
fn cluster_survives_renumbering_all_managers() {
    let steps = "
$ nodes='n1 n2 n3'
$ for n in 1 2 3; do
>   renumber n$n 10$n
>   retry has 'Ready Reachable Ready Reachable Ready Reachable' statuses n$n
> done
This node's address is now ….101:2377.
This node's address is now ….102:2377.
This node's address is now ….103:2377.
$ retry reach_all
$ for n in $nodes; do echo $n | $n orc config create $n compose >/dev/null; done
";
    let cluster = Cluster::new("addresses", 3, 0);
    replay_session(&cluster, &format!("$ echo text >compose\n{HELPERS}{steps}"));
}

#[test]
fn workers_follow_their_manager_to_a_new_subnet() {
    move_to_a_new_subnet(
        &Cluster::new("subnet-1", 1, 2),
        include_str!("subnet_workers.txt"),
    );
}

#[test]
fn three_managers_find_each_other_in_a_new_subnet() {
    move_to_a_new_subnet(
        &Cluster::new("subnet-3", 3, 1),
        include_str!("subnet_managers.txt"),
    );
}

#[test]
fn managers_in_a_new_subnet_follow_a_recovery() {
    move_to_a_new_subnet(
        &Cluster::new("subnet-r", 3, 0),
        include_str!("subnet_recovered.txt"),
    );
}

#[track_caller]
fn move_to_a_new_subnet(cluster: &Cluster, steps: &str) {
    let nodes = cluster.node_names().join(" ");
    let subnet = include_str!("subnet.txt");
    replay_session(
        cluster,
        &format!("$ nodes='{nodes}'\n{HELPERS}{subnet}{steps}"),
    );
}

#[test]
fn worker_reconnects_to_renumbered_sole_manager() {
    let steps = "
$ nodes='n1 n2'
$ renumber n1 101 && renumber n2 102
This node's address is now ….101:2377.
This node's address is now ….102:2377.
$ retry has 'Ready Reachable Ready$' statuses n1
$ retry reach_all
";
    replay_session(
        &Cluster::new("announce", 1, 1),
        &format!("{HELPERS}{steps}"),
    );
}

#[test]
fn single_node_and_its_pods_reach_the_api() {
    let lab = Lab::with_busybox("lone");
    let steps = [include_str!("lab.txt"), include_str!("lone.txt")].map(str::to_owned);
    replay(&mut lab.command(["bash"]), lab.path().join("work"), &steps);
}
