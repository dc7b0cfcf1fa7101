//! Tests haproxy and keepalived in front of the managers, with the configuration in the manual.

use orc_transcript::replay;

use crate::support::lab::Lab;

#[test]
#[ignore = "needs haproxy and keepalived: `make balancer`"]
fn clients_and_joins_survive_a_lost_manager_and_a_lost_balancer() {
    let lab = Lab::new("balancer");
    let variables = format!("$ REPOSITORY='{}'\n", crate::REPOSITORY);
    let texts = [variables, include_str!("balancer.txt").to_owned()];
    replay(&mut lab.command(["bash"]), lab.path().join("work"), &texts);
}
