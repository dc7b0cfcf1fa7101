//! Tells the user what the loss of a node would cost.

use orc_base::Result;
use orc_host::swarm::Membership;
use orc_host::swarm::volumes::VolumeState;

use crate::state::target::{local_node, optional};

/// A node and the volumes that services use on it.
#[derive(Default)]
struct Server {
    name: String,
    is_manager: bool,
    /// Whether any of its volumes is meant to have a standby copy.
    wants_copies: bool,
    copied: Vec<String>,
    uncopied: Vec<String>,
}

/// What the loss of each of two servers would mean for the selected volumes. In a larger cluster, this covers only
/// the managers whose loss would prevent a failover. Empty unless the daemon is a manager with a quorum.
pub async fn of_each_node(
    membership: &dyn Membership,
    is_selected: impl Fn(&str) -> bool,
) -> Vec<String> {
    describe(
        &optional(servers(membership, is_selected))
            .await
            .unwrap_or_default(),
    )
}

async fn servers(
    membership: &dyn Membership,
    is_selected: impl Fn(&str) -> bool,
) -> Result<Vec<Server>> {
    let mut servers = Vec::new();
    if local_node(membership)
        .await?
        .is_none_or(|node| node.nodes < 2)
    {
        return Ok(servers);
    }

    let standbys = membership.volumes().await?.standbys().await?;
    let mut volumes = membership.volume_copies().await?;
    volumes.retain(|volume| volume.state == VolumeState::Bound && is_selected(&volume.name));
    for node in membership.nodes().await? {
        let mut server = Server {
            name: node.name.clone(),
            is_manager: node.spec.is_manager,
            ..Server::default()
        };
        for volume in volumes.iter().filter(|volume| volume.node == node.name) {
            let standby = standbys
                .iter()
                .find(|standby| standby.volume == volume.name);
            server.wants_copies |= standby.is_some();
            if standby.is_some_and(|standby| !standby.copies.is_empty()) {
                server.copied.push(volume.name.clone());
            } else {
                server.uncopied.push(volume.name.clone());
            }
        }
        servers.push(server);
    }
    Ok(servers)
}

fn describe(servers: &[Server]) -> Vec<String> {
    let managers = servers.iter().filter(|server| server.is_manager).count();
    let is_notable = |server: &&Server| {
        servers.len() == 2 || server.is_manager && managers <= 2 && server.wants_copies
    };
    let line = |server: &Server| {
        let effect = match (server.is_manager, managers) {
            (true, 1) => {
                "no manager is left and nothing fails over by itself: `orc up --failover` on a worker starts a new cluster from the Compose file"
            }
            (true, _) => {
                "there is no quorum and nothing fails over by itself: run `orc up --failover` on the other manager"
            }
            (false, _) if server.wants_copies => {
                "the cluster goes on, and `orc up --failover` switches to the standby copies"
            }
            (false, _) => "the cluster goes on",
        };
        let mut text = format!("if node {} is lost, {effect}", server.name);
        for (label, volumes) in [
            ("only the latest writes are lost of", &server.copied),
            ("there is no standby copy so far of", &server.uncopied),
        ] {
            if !volumes.is_empty() {
                text += &format!("; {label} {}", volumes.join(", "));
            }
        }
        text
    };
    servers.iter().filter(is_notable).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_losses_that_need_a_person() {
        let lines = |managers: usize, nodes: usize| {
            describe(&Vec::from_iter((1..=nodes).map(|number| Server {
                name: format!("n{number}"),
                is_manager: number <= managers,
                wants_copies: number == 1,
                uncopied: Vec::from_iter((number == 1).then(|| "db".to_owned())),
                ..Server::default()
            })))
        };
        assert!(lines(1, 2)[0].starts_with("if node n1 is lost, no manager is left"));
        assert!(lines(1, 2)[0].ends_with("no standby copy so far of db"));
        assert_eq!(lines(1, 2)[1], "if node n2 is lost, the cluster goes on");
        assert!(lines(2, 2)[1].contains("no quorum"));
        assert_eq!(lines(1, 3).len(), 1);
        assert!(lines(3, 3).is_empty());
    }
}
