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
