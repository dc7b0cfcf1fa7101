//! The leader's rounds of connectivity probes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use orc_base::duty::Duty;
use orc_base::{Result, Time};
use orc_docker_api::Client;
use orc_docker_api::health::{Health as _, ProbeTarget};
use orc_host::Networks as _;
use orc_host::network::MTU;
use orc_host::network::cluster::POD_NETWORK;
use orc_kube::kinds::{LEASE, NODE};
use orc_kube::{Object, Patch, Subresource, Target, WriteOptions, format_time};
use orc_net::cluster::overlay;
use orc_reconcile::heartbeat::NODE_LEASE_NAMESPACE;
use serde_json::{Value, json};

use crate::adapters::address;
use crate::manager_context::ManagerContext;
use crate::node_watch::is_ready;
use crate::paths::findings::{Fault, PathFailures, Verdict};
use crate::peers::{Peers, with_timeout};

/// How often the leader checks for new nodes and probes suspect paths again.
const TICK: Duration = Duration::from_secs(3);
/// Lengthens the tick in a large cluster.
const PAUSE_PER_NODE: Duration = Duration::from_millis(50);
const TICKS_PER_ROUND: u32 = 5;
const CONCURRENCY: usize = 32;

struct PathProber {
    peers: Peers,
    data_port: u16,
    failures: PathFailures,
    /// The nodes that were ready at the last tick.
    ready: Vec<String>,
    round: usize,
    ticks_to_skip: u32,
}

pub(crate) async fn run(context: &ManagerContext) {
    let record = context.identity.record();
    let mut survey = PathProber {
        data_port: record
            .join_response
            .networks
            .data_port
            .unwrap_or(overlay::PORT),
        peers: Peers {
            local_node: record.node.clone(),
            objects: context.manager.objects.clone(),
            node_client: context.node_client.clone(),
        },
        failures: PathFailures::default(),
        ready: Vec::new(),
        round: 0,
        ticks_to_skip: 0,
    };
    let mut duty = Duty::new("path-survey", TICK);
    loop {
        let now = context.identity.clock().now();
        duty.tick(survey.tick(now)).await;
        tokio::time::sleep(PAUSE_PER_NODE * survey.ready.len() as u32).await;
    }
}

impl PathProber {
    async fn tick(&mut self, now: Time) -> Result<()> {
        let mut nodes = self.peers.list(&NODE, "").await?;
        nodes.retain(|node| address(node).is_some() && is_ready(node));
        let before = std::mem::replace(&mut self.ready, names(&nodes));
        self.failures
            .retain(|from, to| self.ready.contains(from) && self.ready.contains(to));
        // Skip a new node for one tick, until its WireGuard key has propagated: a lost handshake would delay
        // its tasks' traffic too.
        nodes.retain(|node| before.iter().any(|name| name == node.name()));
        let is_due = self.ticks_to_skip == 0 || !self.failures.is_settled();
        self.ticks_to_skip = if nodes.len() < self.ready.len() {
            0
        } else if is_due {
            TICKS_PER_ROUND - 1
        } else {
            self.ticks_to_skip - 1
        };
        if !is_due {
            return Ok(());
        }
        if nodes.len() > 1 {
            self.probe(&nodes).await?;
        }
        for node in &nodes {
            let conditions = Vec::from_iter(
                Fault::ALL
                    .into_iter()
                    .filter_map(|fault| self.changed_condition(node, fault, now)),
            );
            if !conditions.is_empty() {
                let target = Target::for_object(&NODE, node).with_subresource(Subresource::Status);
                let patch = Patch::Strategic(json!({ "status": { "conditions": conditions } }));
                self.peers
                    .objects
                    .patch(&target, &patch, &WriteOptions::by("orc-paths"))
                    .await?;
            }
        }
        Ok(())
    }

    async fn probe(&mut self, nodes: &[Object]) -> Result<()> {
        let leases = self.peers.list(&LEASE, NODE_LEASE_NAMESPACE).await?;
        let heartbeats = BTreeMap::from_iter(
            leases
                .iter()
                .map(|lease| (lease.name(), lease.text(&["spec", "renewTime"]))),
        );
        let (names, addresses) = (
            names(nodes),
            Vec::from_iter(nodes.iter().filter_map(address)),
        );
        let daemons = Vec::from_iter(names.iter().map(|name| self.peers.client(name)));
        let requests = Vec::from_iter(daemons.iter().map(pod_mtu));
        let mtus: Vec<_> = stream::iter(requests).buffered(CONCURRENCY).collect().await;
        let mut requests = Vec::new();
        for (source, daemon) in daemons.iter().enumerate() {
            let indexes = self.failures.targets(&names, source, self.round);
            let targets = Vec::from_iter(indexes.iter().map(|&other| ProbeTarget {
                address: addresses[other],
                // TCP uses the smaller of the two MTUs.
                mtu: mtus[source].min(mtus[other]),
            }));
            if mtus[source].is_some() {
                requests.push(async move {
                    (source, indexes, with_timeout(daemon.probe(&targets)).await)
                });
            } else {
                self.failures.retain(|from, _| *from != names[source]);
            }
        }
        let responses: Vec<_> = stream::iter(requests).buffered(CONCURRENCY).collect().await;
        let now = Instant::now();
        for (source, indexes, results) in responses {
            let results = results.unwrap_or_else(|error| {
                tracing::debug!(node = %names[source], %error, "a node did not probe its peers");
                self.failures.retain(|from, _| *from != names[source]);
                Vec::new()
            });
            for (other, result) in indexes.into_iter().zip(results) {
                let heartbeat = heartbeats
                    .get(names[other].as_str())
                    .copied()
                    .unwrap_or_default();
                self.failures
                    .record(&names[source], &names[other], result, heartbeat, now);
            }
        }
        self.round += 1;
        Ok(())
    }

    /// A node that never had a fault has no condition for it.
    fn changed_condition(&self, node: &Object, fault: Fault, now: Time) -> Option<Value> {
        let (name, kind) = (node.name(), fault.condition());
        let mut conditions = node.list(&["status", "conditions"]).iter();
        let active =
            conditions.find(|condition| condition["type"] == kind && condition["status"] == "True");
        let (status, reason, message) = match self.failures.verdict(fault, name) {
            Verdict::Healthy if active.is_some() => (
                "False",
                "ProbeSucceeded",
                "the paths to other nodes work".to_owned(),
            ),
            Verdict::Healthy | Verdict::Undecided => return None,
            Verdict::Broken { peers, path_mtu } => {
                let (address, peers) = (address(node)?, Vec::from_iter(peers).join(", "));
                let between = format!("between {name} ({}) and {peers}", address.ip());
                let nat = "behind NAT, forward it and run `orc swarm update --advertise-addr PUBLIC_IP` on the node";
                let message = match fault {
                    Fault::Port => format!(
                        "connections fail {between}: open {}/tcp; {nat}",
                        address.port()
                    ),
                    Fault::Overlay => format!(
                        "container traffic is lost {between}: open {}/udp; {nat}",
                        self.data_port
                    ),
                    Fault::Mtu => format!(
                        "large packets are lost {between}: set the MTU of the node's interface to {} and run `orc daemon restart` there",
                        path_mtu?
                    ),
                };
                if active.is_some_and(|active| active["message"] == message) {
                    return None;
                }
                tracing::warn!("{kind}: {message}");
                ("True", "ProbeFailed", message)
            }
        };
        let mut condition =
            json!({ "type": kind, "status": status, "reason": reason, "message": message });
        condition["lastHeartbeatTime"] = format_time(now).into();
        if active.is_none() || status == "False" {
            condition["lastTransitionTime"] = format_time(now).into();
        }
        Some(condition)
    }
}

fn names(nodes: &[Object]) -> Vec<String> {
    nodes.iter().map(|node| node.name().to_owned()).collect()
}

async fn pod_mtu(daemon: &Client) -> Option<u32> {
    let network = with_timeout(daemon.inspect_network(POD_NETWORK))
        .await
        .ok()?;
    network.spec.options.get(MTU)?.parse().ok()
}
