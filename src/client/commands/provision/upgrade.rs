//! `swarm upgrade`: a rolling upgrade of the orc binary on the cluster's nodes.

use std::time::Duration;

use orc_base::{Context, Error, Result, release};
use orc_host::swarm::{Membership, Node, NodeState};
use orc_terminal::out;

use crate::provision::binary::Binaries;
use crate::provision::target_host::{HostFacts, SSH_LABELS, TargetHost, wait_until_ready};
use crate::remote::address::SshAddress;

/// Which nodes to upgrade, and how to reach them.
#[derive(Debug)]
pub struct Upgrade {
    /// In any order.
    pub nodes: Vec<Node>,
    /// The ID of the local node, which needs no SSH.
    pub local: Option<String>,
    /// Overrides the SSH user from the nodes' labels and from the SSH configuration.
    pub user: Option<String>,
    /// How long each node may take to become ready again.
    pub timeout: Duration,
    /// Only check the nodes, and print the order.
    pub dry_run: bool,
}

/// Upgrades one node at a time: followers, the leader, then workers. Stops at the first failure.
pub async fn upgrade(
    membership: &dyn Membership,
    mut options: Upgrade,
    binaries: &mut Binaries,
) -> Result<()> {
    let all = membership.nodes().await?;
    release::check_upgrade(all.iter().map(|node| (&*node.name, &*node.engine_version)))
        .context(|| "nothing was changed")?;
    // A node that an earlier attempt left down comes before the others of its role.
    options.nodes.sort_by_key(|node| {
        (
            !node.spec.is_manager,
            node.state == NodeState::Ready,
            node.manager
                .as_ref()
                .is_some_and(|manager| manager.is_leader),
        )
    });
    let mut pending = Vec::new();
    for node in &options.nodes {
        let unchanged = || format!("nothing was changed: node {}", node.name);
        let (host, facts) = probe_node(node, &options).await.context(unchanged)?;
        let binary = binaries
            .get(facts.architecture())
            .await
            .context(unchanged)?;
        if facts.has_binary(&binary)
            && facts.get("version") == node.engine_version
            && facts.get("state") == "active"
            && node.state == NodeState::Ready
        {
            out::line(&format!("{}: up to date", node.name));
        } else {
            pending.push((node, host, facts, binary));
        }
    }
    let unlock_key = if membership.cluster().await?.autolock {
        membership.unlock_key().await?
    } else {
        None
    };
    for (node, host, facts, binary) in pending {
        if options.dry_run {
            out::line(&format!(
                "{}: would upgrade from {}",
                node.name, node.engine_version
            ));
            continue;
        }
        out::note(&format!("Upgrading {}", node.name));
        let upgraded = async {
            if check_quorum(&membership.nodes().await?, node)? {
                out::warning(
                    "with fewer than three managers, the cluster's API pauses while this one restarts",
                );
            }
            if !facts.has_binary(&binary) {
                host.install(&binary).await?;
                // An upload can take minutes.
                check_quorum(&membership.nodes().await?, node)?;
            }
            host.restart(false).await?;
            let facts = host.probe().await?;
            if let Some(key) = unlock_key
                .as_ref()
                .filter(|_| facts.get("state") == "locked")
            {
                host.run_orc(&["swarm", "unlock"], key).await?;
            }
            wait_until_ready(
                membership,
                &host,
                &node.name,
                facts.get("version"),
                options.timeout,
            )
            .await
        };
        let upgraded_node = upgraded
            .await
            .context(|| format!("the upgrade stopped at node {}", node.name))?;
        out::line(&format!(
            "{}: upgraded from {} to {}",
            node.name, node.engine_version, upgraded_node.engine_version
        ));
    }
    Ok(())
}

async fn probe_node(node: &Node, options: &Upgrade) -> Result<(TargetHost, HostFacts)> {
    let is_local = options.local.as_ref() == Some(&node.id);
    let host = TargetHost(
        (!is_local)
            .then(|| login(node, options.user.as_ref()))
            .transpose()?,
    );
    let facts = host.probe().await?;
    // A daemon that is locked or fails to start cannot report its node ID.
    let is_unidentified =
        matches!(facts.get("state"), "" | "locked") && !facts.get("digest").is_empty();
    if !facts.is_node(node) && !is_unidentified {
        return Err(Error::conflict(format!(
            "root's orc on {} is not this node: set its address with `orc node update --label-add {}=HOST`",
            facts.get("hostname"),
            SSH_LABELS[1]
        )));
    }
    Ok((host, facts))
}

fn login(node: &Node, user: Option<&String>) -> Result<SshAddress> {
    let [own_user, host, port] = SSH_LABELS.map(|key| node.spec.labels.get(key));
    let host = host
        .cloned()
        .or(node.address.map(|address| address.to_string()));
    let [user, port] = [user.or(own_user), port].map(|part| part.map_or("", String::as_str));
    format!("{user}@[{}]:{port}", host.unwrap_or_default()).parse()
}

/// Fails if restarting `node` would lose the quorum because other managers are down. Returns true if the
/// quorum is lost only because there are too few managers.
fn check_quorum(nodes: &[Node], node: &Node) -> Result<bool> {
    let others = nodes
        .iter()
        .filter(|other| other.spec.is_manager && other.id != node.id);
    let (ready, down): (Vec<&Node>, Vec<&Node>) =
        others.partition(|other| other.state == NodeState::Ready);
    let keeps_quorum = !node.spec.is_manager || ready.len() > down.len() + 1;
    if !keeps_quorum && !down.is_empty() {
        let down = Vec::from_iter(down.iter().map(|other| other.name.as_str())).join(", ");
        return Err(Error::conflict(format!(
            "restarting it would cost the quorum: bring back or demote {down} first"
        )));
    }
    Ok(!keeps_quorum)
}
