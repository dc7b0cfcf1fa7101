//! Tells the administrator of a manager with a firewall how clients and new nodes get to the cluster port.
//!
//! This is only advice: if the daemon cannot be queried, the command does not fail.

use std::time::Duration;

use orc_host::swarm::{LocalState, Membership};
use orc_host::system::doctor::{Check, Status};
use orc_terminal::out;

const TIMEOUT: Duration = Duration::from_secs(10);

/// One line that ends with the command that admits a client.
async fn advice(membership: &dyn Membership) -> Option<String> {
    let command = tokio::time::timeout(TIMEOUT, membership.firewall_command()).await;
    Some(format!(
        "orc opens the cluster port in the firewall only to nodes; for a client at the address CLIENT, run on each manager: {}",
        command.ok()?.ok()??
    ))
}

/// The check of `orc doctor`. It is no warning, because a cluster needs no clients on other hosts.
pub async fn check(membership: &dyn Membership, state: &LocalState) -> Option<Check> {
    if !matches!(state, LocalState::Active(node) if node.is_manager) {
        return None;
    }
    Some(Check {
        name: "cluster port".into(),
        status: Status::Ok,
        detail: advice(membership).await?,
    })
}

/// Prints the rule that the holder of a kubeconfig needs.
pub async fn note_for_clients(membership: &dyn Membership) {
    if let Some(advice) = advice(membership).await {
        out::note(&advice);
    }
}

/// Prints how a host that joins as `role` gets through the firewall.
pub async fn note_for_joins(membership: &dyn Membership, role: &str) {
    if advice(membership).await.is_some() {
        out::note(&format!(
            "This host has a firewall. To admit the new node, first run `orc swarm join-token --from ADDRESS {role}` with that node's address."
        ));
    }
}
