//! Watches the Node objects for changes that affect this node: the managers' addresses, its role, and the
//! need for a new certificate.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_apiserver::join::{self, Manager};
use orc_apiserver::membership::{Membership, MembershipCache, RotationStatus};
use orc_base::duty::Duty;
use orc_base::{Error, Kind, Result};
use orc_engine::Engine;
use orc_kube::annotation::or_warn;
use orc_kube::kinds::NODE;
use orc_kube::node_keys;
use orc_kube::pki::identity::Role;
use orc_kube::remote::RemoteObjects;
use orc_kube::{
    ListOptions, Object, Objects, Patch, Scope, Target, WatchEvent, WatchOptions, WriteOptions,
};
use orc_store::RaftStore;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::adapters::{address, api_endpoints, failover_timeout};
use crate::api_addresses;
use crate::record::{Identity, NodeCredentials};
use crate::renewal::{self, Renewer};
use crate::transition::Transition;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// After this many consecutive failures, the node renews its certificate. A node whose certificate is
/// rejected may see nothing but closed connections.
const FAILURES_BEFORE_RENEWAL: u32 = 3;
/// How long a manager may be without a leader before it asks the other managers whether it is still a member.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a manager checks whether the cluster was recovered without it.
const RECOVERY_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// If the clock is set back by less, timers are only delayed by that much.
const MAX_CLOCK_STEP_BACK: Duration = Duration::from_secs(60);

/// The age at which a node replaces its WireGuard key, as often as Docker Swarm replaces its own.
const KEY_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// The key lifetime while any node is not ready: its containers may still be running, and it would not learn
/// the new key.
const POSTPONED_KEY_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// How often the key's age is checked when no Node changes.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// Keeps this node's view of the other nodes and its own certificate up to date.
pub(crate) struct NodeWatcher {
    pub(crate) engine: Arc<Engine>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) objects: Arc<dyn Objects>,
    pub(crate) api: Arc<RemoteObjects>,
    /// `None` on a worker.
    pub(crate) store: Option<RaftStore>,
    /// The membership records. `None` on a worker.
    pub(crate) members: Option<Membership>,
    /// `None` on a worker.
    pub(crate) member_cache: Option<Arc<MembershipCache>>,
    /// This node's heartbeat interval.
    pub(crate) heartbeat: watch::Sender<Duration>,
}

impl NodeWatcher {
    /// Runs until the node needs a state transition.
    pub(crate) async fn run(&self) -> Transition {
        tokio::select! {
            transition = self.watch_cluster() => transition,
            () = self.wait_clock_set_back() => Transition::ClockSetBack,
        }
    }

    async fn wait_clock_set_back(&self) {
        let clock = self.identity.clock();
        loop {
            let before = clock.now();
            tokio::time::sleep(RETRY_DELAY).await;
            if before.since(clock.now()) > MAX_CLOCK_STEP_BACK {
                return;
            }
        }
    }

    async fn watch_cluster(&self) -> Transition {
        let mut renewer = Renewer::new(self.identity.clone());
        let mut failures = 0;
        let mut duty = Duty::new("node-watch", RETRY_DELAY);
        loop {
            let wants_renewal = tokio::select! {
                result = self.watch_nodes() => match result {
                    Ok(needs_renewal) => {
                        duty.report(Ok(()));
                        failures = 0;
                        needs_renewal
                    }
                    Err(error) => {
                        duty.report(Err(error.clone()));
                        tokio::time::sleep(RETRY_DELAY).await;
                        failures += 1;
                        error.kind() == Kind::Denied || failures % FAILURES_BEFORE_RENEWAL == 0
                    }
                },
                () = renewer.wait_until_due() => true,
                () = self.wait_leaderless() => true,
                () = self.wait_denied() => true,
                () = self.wait_names_changed() => true,
                transition = self.wait_superseded() => return transition,
            };
            if wants_renewal
                && let Some(transition) = renewer
                    .attempt()
                    .await
                    .as_ref()
                    .and_then(Transition::after_renewal)
            {
                return transition;
            }
        }
    }

    /// Completes when this manager has had no leader for a while. It may have been demoted or removed without
    /// receiving the change.
    async fn wait_leaderless(&self) {
        let Some(store) = &self.store else {
            return std::future::pending().await;
        };
        loop {
            let has_leader = store.wait_for_leader(|leader| leader.is_some());
            match tokio::time::timeout(LEADERLESS_TIMEOUT, has_leader).await {
                Err(_) => return,
                // The store is being stopped.
                Ok(Err(_)) => return std::future::pending().await,
                Ok(Ok(())) => {}
            }
            let _ = store.wait_for_leader(|leader| leader.is_none()).await;
        }
    }

    /// Completes when the leader denies this manager's requests. A manager that was demoted while it was
    /// partitioned would otherwise follow the old leader forever. Workers need no such check, because the API
    /// server closes their watches.
    async fn wait_denied(&self) {
        if self.store.is_none() {
            return std::future::pending().await;
        }
        let target = Target::new(&NODE, "", &self.identity.record().node);
        loop {
            tokio::time::sleep(LEADERLESS_TIMEOUT).await;
            let result = self.objects.get(&target, "").await.map_err(Error::from);
            if result.is_err_and(|error| error.kind() == Kind::Denied) {
                return;
            }
        }
    }

    async fn wait_names_changed(&self) {
        match &self.member_cache {
            Some(cache) => api_addresses::wait_until_outdated(cache, &self.identity).await,
            None => std::future::pending().await,
        }
    }

    /// Lists and watches the Nodes. Returns whether this node needs a new certificate.
    async fn watch_nodes(&self) -> Result<bool> {
        let scope = Scope::all(&NODE);
        let list = self.objects.list(&scope, &ListOptions::default()).await?;
        let entry = |node: &Object| (node.name().to_owned(), NodeSummary::new(node));
        let mut nodes: BTreeMap<_, _> = list.items.iter().map(entry).collect();
        let name = self.identity.record().node;
        let mut own_node = list.items.into_iter().find(|node| node.name() == name);
        let options = WatchOptions {
            version: list.version,
            ..WatchOptions::default()
        };
        let mut watch = self.objects.watch(&scope, &options).await?;
        let mut due = Instant::now();
        loop {
            if due <= Instant::now() {
                if self.sync(&nodes, own_node.as_ref()).await? {
                    return Ok(true);
                }
                due = Instant::now() + KEY_CHECK_INTERVAL;
            }
            let Ok(event) = tokio::time::timeout_at(due, watch.next()).await else {
                continue;
            };
            match event.transpose()? {
                None => return Ok(false),
                Some(WatchEvent::Bookmark(_)) => {}
                Some(WatchEvent::Deleted(node)) => {
                    nodes.remove(node.name());
                    own_node.take_if(|_| node.name() == name);
                    due = Instant::now();
                }
                Some(WatchEvent::Added(node) | WatchEvent::Modified(node)) => {
                    let summary = NodeSummary::new(&node);
                    if node.name() == name || nodes.get(node.name()) != Some(&summary) {
                        due = Instant::now();
                    }
                    nodes.insert(node.name().to_owned(), summary);
                    if node.name() == name {
                        own_node = Some(node);
                    }
                }
            }
        }
    }

    async fn sync(
        &self,
        nodes: &BTreeMap<String, NodeSummary>,
        own_node: Option<&Object>,
    ) -> Result<bool> {
        let managers = nodes
            .iter()
            .filter(|(_, node)| node.credentials.role == Role::Manager);
        let managers = managers.filter_map(|(name, node)| {
            Some(Manager {
                node: name.clone(),
                address: node.address?,
            })
        });
        self.identity.set_managers(managers.collect())?;
        let known_nodes = nodes
            .iter()
            .map(|(name, node)| (name.clone(), node.credentials.clone()));
        self.identity.set_nodes(known_nodes.collect());
        self.api.set_members(api_endpoints(&self.identity)?);
        let record = self.identity.record();
        // This node may have been removed.
        let Some(own_node) = own_node else {
            return Ok(true);
        };
        if let Err(error) = renewal::report(&self.identity, &*self.objects, own_node).await {
            tracing::debug!(%error, "report the state of certificate renewal");
        }
        if is_manager(own_node) != (record.role() == Role::Manager) {
            return Ok(true);
        }
        let certified = RotationStatus::from_response(&record.join_response.grant)?.to_string();
        let annotations = own_node.annotations();
        if let Some(interval) = or_warn(node_keys::HEARTBEAT.get(own_node)) {
            let interval = Duration::from_millis(interval);
            self.heartbeat.send_replace(interval);
            self.api.set_idle_timeout(failover_timeout(interval));
        }
        if annotations
            .get(node_keys::DESIRED_CA_STATE)
            .is_some_and(|wanted| *wanted != certified)
        {
            return Ok(true);
        }
        // A renewal delivers these settings, and adds the virtual IP to the certificate.
        let networks = record.join_response.networks;
        let vip = node_keys::VIP.get(own_node).unwrap_or_else(|error| {
            tracing::warn!("{error}");
            networks.vip
        });
        if own_node.annotation(node_keys::ENCRYPTED).is_some() && !networks.encrypted
            || is_manager(own_node) && vip.is_some() && vip != networks.vip
        {
            return Ok(true);
        }
        if vip.is_none() && networks.vip.is_some() {
            self.identity
                .update(|record| record.join_response.networks.vip = None)?;
        }
        let lifetime = if nodes.values().all(|node| node.is_ready) {
            KEY_LIFETIME
        } else {
            POSTPONED_KEY_LIFETIME
        };
        let key = self.engine.overlay_key(&certified, lifetime)?.to_string();
        if own_node.annotation(node_keys::CURRENT_CA_STATE) != Some(&certified)
            || own_node.annotation(node_keys::WIREGUARD_KEY) != Some(&key)
        {
            let annotations =
                json!({ node_keys::CURRENT_CA_STATE: certified, node_keys::WIREGUARD_KEY: key });
            let patch = json!({ "metadata": { "annotations": annotations } });
            let target = Target::new(&NODE, "", &record.node);
            let options = WriteOptions::by("orc-node");
            self.objects
                .patch(&target, &Patch::Merge(patch), &options)
                .await?;
        }
        Ok(false)
    }

    /// Completes when the cluster has been recovered without this manager, which may have formed a quorum
    /// with other managers that were left out.
    async fn wait_superseded(&self) -> Transition {
        loop {
            tokio::time::sleep(RECOVERY_CHECK_INTERVAL).await;
            match self.check_superseded().await {
                Ok(Some(transition)) => return transition,
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(%error, "check whether the cluster was recovered without this manager");
                }
            }
        }
    }

    async fn check_superseded(&self) -> Result<Option<Transition>> {
        let Some(members) = &self.members else {
            return Ok(None);
        };
        let (own_generation, client) = (
            members.recovery_count().await?,
            self.identity.manager_client()?,
        );
        let node = self.identity.record().node;
        for manager in client.managers.iter().filter(|other| other.node != node) {
            let other = client.for_manager(manager);
            // An unreachable manager is queried again in the next round.
            if join::recovery_count(&other)
                .await
                .is_ok_and(|generation| generation > own_generation)
            {
                return Ok(Transition::after_renewal(
                    &renewal::renew(&self.identity, &other).await?,
                ));
            }
        }
        Ok(None)
    }
}

/// The fields of another Node that `sync` reads. Most Node updates do not change them.
#[derive(PartialEq)]
struct NodeSummary {
    credentials: NodeCredentials,
    address: Option<SocketAddr>,
    is_ready: bool,
}

impl NodeSummary {
    fn new(node: &Object) -> Self {
        let serials = node.annotation(node_keys::CERTIFICATES).unwrap_or_default();
        Self {
            credentials: NodeCredentials {
                role: match is_manager(node) {
                    true => Role::Manager,
                    false => Role::Worker,
                },
                serials: serials.split(',').map(str::to_owned).collect(),
            },
            address: address(node),
            is_ready: is_ready(node),
        }
    }
}

fn is_manager(node: &Object) -> bool {
    node.labels().contains_key(node_keys::MANAGER)
}

pub(crate) fn is_ready(node: &Object) -> bool {
    let mut conditions = node.list(&["status", "conditions"]).iter();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_ready_only_if_its_ready_condition_is_true() {
        let is_ready_with = |kind: &str, status: &str| {
            let node = json!({ "status": { "conditions": [{ "type": kind, "status": status }] } });
            is_ready(&Object::from_value(node).unwrap())
        };
        assert!(is_ready_with("Ready", "True"));
        assert!(!is_ready_with("Ready", "False"));
        assert!(!is_ready_with("Ready", "Unknown"));
        assert!(!is_ready_with("DiskPressure", "True"));
    }
}
