//! `node add`: installs orc on a host and joins it to the cluster.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Context, Error, Result};
use orc_host::swarm::{JoinTokenSpec, Membership, Node};
use orc_terminal::out;

use crate::provision::binary::Binaries;
use crate::provision::target_host::{HostFacts, TargetHost, labels, wait_until_ready};

const TOKEN_TTL: Duration = Duration::from_mins(10);
const MAX_CLOCK_SKEW_S: u64 = 300;

/// A host to add to the cluster.
#[derive(Debug)]
pub struct NewNode {
    /// `[USER@]HOST[:PORT]`.
    pub login: String,
    /// `false` joins the host as a worker.
    pub is_manager: bool,
    /// Defaults to the hostname.
    pub name: Option<String>,
    /// The `--advertise-addr` of `swarm join`.
    pub advertise: Option<String>,
    /// Maximum time for the node to become ready.
    pub timeout: Duration,
}

/// Checks the host, installs orc and joins it. Returns the node's name.
pub async fn add(
    membership: &dyn Membership,
    new_node: &NewNode,
    binaries: &mut Binaries,
) -> Result<String> {
    let host = TargetHost(Some(new_node.login.parse()?));
    let nodes = membership.nodes().await?;
    let managers = nodes
        .iter()
        .filter_map(|node| Some(node.manager.as_ref()?.address));
    let managers = Vec::from_iter(
        managers
            .filter(|address| !address.ip().is_loopback())
            .map(|address| address.to_string()),
    );
    if managers.is_empty() {
        return Err(Error::conflict(
            "this cluster listens only on loopback: run `orc swarm update --advertise-addr ADDRESS` first",
        ));
    }
    let added = async {
        let facts = host.probe().await?;
        let (name, version) = if let Some(node) = nodes.iter().find(|node| facts.is_node(node)) {
            if node.spec.is_manager != new_node.is_manager {
                return Err(Error::conflict(format!(
                    "it is already node {}, with another role: use `orc node promote` or `orc node demote`",
                    node.name
                )));
            }
            out::note(&format!("{} is already a node of this cluster", node.name));
            let versions = [node.engine_version.as_str(), facts.get("version")];
            (
                node.name.clone(),
                versions[usize::from(node.engine_version.is_empty())].to_owned(),
            )
        } else {
            let name = preflight(&facts, new_node, &nodes)?;
            let binary = binaries.get(facts.architecture()).await?;
            host.set_up(&name, &facts, &binary).await?;
            out::note(&format!("Joining {name}"));
            join(membership, &host, &facts, new_node, &name, &managers).await?;
            (name, host.probe().await?.get("version").to_owned())
        };
        let mut node =
            wait_until_ready(membership, &host, &name, &version, new_node.timeout).await?;
        node.spec.labels.extend(labels(&new_node.login.parse()?));
        membership.update_node(&node.id, &node.spec).await?;
        Ok(name)
    };
    added.await.context(|| format!("add {}", new_node.login))
}

/// Validates the host before anything on it changes. Returns its node name.
fn preflight(facts: &HostFacts, new_node: &NewNode, nodes: &[Node]) -> Result<String> {
    let name = new_node
        .name
        .as_deref()
        .unwrap_or(facts.get("hostname"))
        .to_ascii_lowercase()
        .replace('_', "-");
    let skew = facts
        .get("time")
        .parse()
        .map_or(0, |time: i64| time.abs_diff(SystemClock.now().secs()));
    facts.require_linux()?;
    let problem = if facts.is_in_cluster() {
        "it belongs to another cluster, or was removed from this one: run `orc swarm leave` there"
            .to_owned()
    } else if nodes.iter().any(|node| node.name == name) {
        format!(
            "the cluster already has a node {name}: choose another name with `--name`, or run `orc node rm {name}`"
        )
    } else if skew > MAX_CLOCK_SKEW_S {
        format!("its clock differs from this one by {skew}s: turn on time synchronization")
    } else {
        return Ok(name);
    };
    Err(Error::conflict(problem))
}

/// The addresses that the managers may see the host connect from: its `own`, or behind NAT one that the user gave.
fn source_addresses(own: &str, new_node: &NewNode) -> Vec<Ipv4Addr> {
    let given = [&new_node.login].into_iter().chain(&new_node.advertise);
    let words = given.flat_map(|text| text.split(['@', ':']));
    let all = words
        .chain(own.split(' '))
        .filter_map(|word| word.parse().ok());
    let all = BTreeSet::from_iter(
        all.filter(|address: &Ipv4Addr| !address.is_loopback() && !address.is_unspecified()),
    );
    Vec::from_iter(all)
}

async fn join(
    membership: &dyn Membership,
    host: &TargetHost,
    facts: &HostFacts,
    new_node: &NewNode,
    name: &str,
    managers: &[String],
) -> Result<()> {
    let invitation = JoinTokenSpec {
        is_manager: new_node.is_manager,
        lifetime: Some(TOKEN_TTL),
        uses: Some(1),
        from: source_addresses(facts.get("addresses"), new_node),
    };
    let token = membership.create_join_token(&invitation).await?;
    let mut arguments = vec!["swarm", "join", "--token-file", "-", "--name", name];
    arguments.extend(
        new_node
            .advertise
            .iter()
            .flat_map(|address| ["--advertise-addr", address]),
    );
    arguments.extend(managers.iter().map(String::as_str));
    host.run_orc(&arguments, &token).await.map(drop)
}

#[test]
fn admits_the_own_and_the_given_addresses() {
    let new_node = NewNode {
        login: "root@203.0.113.7:22".into(),
        is_manager: false,
        name: None,
        advertise: Some("198.51.100.7:2377".into()),
        timeout: Duration::ZERO,
    };
    let found = source_addresses("10.0.0.7 127.0.0.1 10.0.0.7 ", &new_node);
    assert_eq!(
        format!("{found:?}"),
        "[10.0.0.7, 198.51.100.7, 203.0.113.7]"
    );
}
