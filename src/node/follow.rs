//! Follows the Nodes for what they say about this one: where its managers are, what it is to be, and how its
//! certificate should be.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_apiserver::join::{self, Manager};
use orc_apiserver::membership::{Certified, Members};
use orc_base::{Error, Kind, Result};
use orc_engine::Engine;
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

use crate::node::{address, members, silence};
use crate::record::{Fellow, Identity};
use crate::renewal::{self, Outcome, Renewer};

/// A pause after a failure.
const AGAIN: Duration = Duration::from_secs(1);
/// After so many failures in a row a node asks for another certificate: who is refused for the one that it has may see
/// no more than connections that end.
const FAILURES: u32 = 3;
/// How long a manager may have no leader before it asks others what became of it.
const DOUBT: Duration = Duration::from_secs(3);
/// How often a manager asks whether the cluster has begun again without it.
const LOOK: Duration = Duration::from_secs(15);
/// If the clock is set back by less, timers are only delayed by that much.
const MAX_STEP_BACK: Duration = Duration::from_secs(60);

/// The age at which a node replaces its WireGuard key, as often as Docker Swarm replaces its own.
const KEY_LIFE: Duration = Duration::from_secs(12 * 3600);
/// The same while a node is not ready: its containers may still run, and it would not learn the new key.
const POSTPONED_KEY_LIFE: Duration = Duration::from_secs(7 * 24 * 3600);
/// How often the key's age is checked although no Node changes.
const KEY_CHECK: Duration = Duration::from_secs(600);

/// Why a node cannot go on as it is.
#[derive(Debug)]
pub(crate) enum Turn {
    /// It has another role now, and a certificate for it.
    Role,
    /// It was removed from the cluster.
    Removed,
    /// It could not go on.
    Again,
    /// Its store has stopped, as it does when the disk is full.
    StoreFailed,
    /// The wall clock was set back, so the deadlines of the controllers and the agent are too far away.
    ClockSetBack,
}

impl Turn {
    fn after(renewal: &Outcome) -> Option<Self> {
        match renewal {
            Outcome::Renewed | Outcome::ClockSkew(_) => None,
            Outcome::RoleChanged => Some(Self::Role),
            Outcome::Removed => Some(Self::Removed),
        }
    }
}

/// What this node knows of the others, and how it keeps that.
pub(crate) struct Follower {
    pub(crate) engine: Arc<Engine>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) objects: Arc<dyn Objects>,
    pub(crate) api: Arc<RemoteObjects>,
    /// A manager's store.
    pub(crate) store: Option<RaftStore>,
    /// Who belongs to the cluster, as a manager knows it.
    pub(crate) members: Option<Members>,
    /// How often this node says that it lives.
    pub(crate) heartbeat: watch::Sender<Duration>,
}

impl Follower {
    /// Follows until the node has to become something else.
    pub(crate) async fn follow(&self) -> Turn {
        tokio::select! {
            turn = self.follow_cluster() => turn,
            () = self.clock_set_back() => Turn::ClockSetBack,
        }
    }

    async fn clock_set_back(&self) {
        let clock = self.identity.clock();
        loop {
            let before = clock.now();
            tokio::time::sleep(AGAIN).await;
            if before.since(clock.now()) > MAX_STEP_BACK {
                return;
            }
        }
    }

    async fn follow_cluster(&self) -> Turn {
        let mut renewer = Renewer::new(self.identity.clone());
        let mut failures = 0;
        loop {
            let wants_renewal = tokio::select! {
                heard = self.hear() => match heard {
                    Ok(wants) => {
                        failures = 0;
                        wants
                    }
                    Err(error) => {
                        tracing::debug!(%error, "watch nodes");
                        tokio::time::sleep(AGAIN).await;
                        failures += 1;
                        error.kind() == Kind::Denied || failures % FAILURES == 0
                    }
                },
                () = renewer.due() => true,
                () = self.is_left_out() => true,
                () = self.is_refused() => true,
                turn = self.is_outdated() => return turn,
            };
            if wants_renewal
                && let Some(turn) = renewer.attempt().await.as_ref().and_then(Turn::after)
            {
                return turn;
            }
        }
    }

    /// Ends when the other managers have nothing to say to this one for a while: who was made a worker, or was
    /// removed, may not have heard it.
    async fn is_left_out(&self) {
        let Some(store) = &self.store else {
            return std::future::pending().await;
        };
        loop {
            let led = store.wait(|status| status.leader.is_some());
            match tokio::time::timeout(DOUBT, led).await {
                Err(_) => return,
                // The store is being stopped.
                Ok(Err(_)) => return std::future::pending().await,
                Ok(Ok(_)) => {}
            }
            let _ = store.wait(|status| status.leader.is_none()).await;
        }
    }

    /// Ends when the leader refuses this manager. One that could hear nothing while it was made a worker takes the
    /// old leader for its own for good. Workers need not ask: the API ends their watches.
    async fn is_refused(&self) {
        if self.store.is_none() {
            return std::future::pending().await;
        }
        let own = Target::new(&NODE, "", &self.identity.record().node);
        loop {
            tokio::time::sleep(DOUBT).await;
            let asked = self.objects.get(&own, "").await.map_err(Error::from);
            if asked.is_err_and(|error| error.kind() == Kind::Denied) {
                return;
            }
        }
    }

    /// Listens to the Nodes; whether they say that this one needs another certificate.
    async fn hear(&self) -> Result<bool> {
        let scope = Scope::all(&NODE);
        let list = self.objects.list(&scope, &ListOptions::default()).await?;
        let named = |node: &Object| (node.name().to_owned(), Summary::of(node));
        let mut nodes: BTreeMap<_, _> = list.items.iter().map(named).collect();
        let name = self.identity.record().node;
        let mut own = list.items.into_iter().find(|node| node.name() == name);
        let options = WatchOptions {
            version: list.version,
            ..WatchOptions::default()
        };
        let mut watch = self.objects.watch(&scope, &options).await?;
        let mut due = Instant::now();
        loop {
            if due <= Instant::now() {
                if self.learn(&nodes, own.as_ref()).await? {
                    return Ok(true);
                }
                due = Instant::now() + KEY_CHECK;
            }
            let Ok(event) = tokio::time::timeout_at(due, watch.next()).await else {
                continue;
            };
            match event.transpose()? {
                None => return Ok(false),
                Some(WatchEvent::Bookmark(_)) => {}
                Some(WatchEvent::Deleted(node)) => {
                    nodes.remove(node.name());
                    own.take_if(|_| node.name() == name);
                    due = Instant::now();
                }
                Some(WatchEvent::Added(node) | WatchEvent::Modified(node)) => {
                    let summary = Summary::of(&node);
                    if node.name() == name || nodes.get(node.name()) != Some(&summary) {
                        due = Instant::now();
                    }
                    nodes.insert(node.name().to_owned(), summary);
                    if node.name() == name {
                        own = Some(node);
                    }
                }
            }
        }
    }

    async fn learn(&self, nodes: &BTreeMap<String, Summary>, own: Option<&Object>) -> Result<bool> {
        let managers = nodes
            .iter()
            .filter(|(_, node)| node.fellow.role == Role::Manager);
        let managers = managers.filter_map(|(name, node)| {
            Some(Manager {
                node: name.clone(),
                address: node.address?,
            })
        });
        self.identity.set_managers(managers.collect())?;
        let fellows = nodes
            .iter()
            .map(|(name, node)| (name.clone(), node.fellow.clone()));
        self.identity.set_nodes(fellows.collect());
        self.api.set_members(members(&self.identity)?);
        let record = self.identity.record();
        // It was removed, perhaps.
        let Some(own) = own else {
            return Ok(true);
        };
        if let Err(error) = renewal::report(&self.identity, &*self.objects, own).await {
            tracing::debug!(%error, "report the state of certificate renewal");
        }
        if is_manager(own) != (record.role() == Role::Manager) {
            return Ok(true);
        }
        let is = Certified::of(&record.welcome.answer)?.to_string();
        let annotations = own.annotations();
        let every = annotations.get(node_keys::HEARTBEAT);
        if let Some(every) = every.and_then(|every| every.parse().ok()) {
            let every = Duration::from_millis(every);
            self.heartbeat.send_replace(every);
            self.api.set_silence(silence(every));
        }
        if annotations
            .get(node_keys::ROOTS)
            .is_some_and(|wanted| *wanted != is)
        {
            return Ok(true);
        }
        // A renewal brings these settings, and the virtual IP in the certificate.
        let networks = record.welcome.networks;
        let vip = own
            .annotation(node_keys::VIP)
            .and_then(|vip| vip.parse().ok());
        if own.annotation(node_keys::ENCRYPTED).is_some() && !networks.encrypted
            || is_manager(own) && vip.is_some() && vip != networks.vip
        {
            return Ok(true);
        }
        if vip.is_none() && networks.vip.is_some() {
            self.identity
                .update(|record| record.welcome.networks.vip = None)?;
        }
        let life = if nodes.values().all(|node| node.is_ready) {
            KEY_LIFE
        } else {
            POSTPONED_KEY_LIFE
        };
        let key = self.engine.overlay_key(&is, life)?.to_string();
        if own.annotation(node_keys::CERTIFIED) != Some(&is)
            || own.annotation(node_keys::WIREGUARD_KEY) != Some(&key)
        {
            let annotations = json!({ node_keys::CERTIFIED: is, node_keys::WIREGUARD_KEY: key });
            let patch = json!({ "metadata": { "annotations": annotations } });
            let target = Target::new(&NODE, "", &record.node);
            let options = WriteOptions::by("orc-node");
            self.objects
                .patch(&target, &Patch::Merge(patch), &options)
                .await?;
        }
        Ok(false)
    }

    /// Ends when the cluster has begun again without this manager, which may have found a majority with others
    /// who were left behind.
    async fn is_outdated(&self) -> Turn {
        loop {
            tokio::time::sleep(LOOK).await;
            match self.look_for_newer().await {
                Ok(Some(turn)) => return turn,
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(%error, "check whether the cluster was recovered without this manager");
                }
            }
        }
    }

    async fn look_for_newer(&self) -> Result<Option<Turn>> {
        let Some(members) = &self.members else {
            return Ok(None);
        };
        let (own, door) = (members.beginnings().await?, self.identity.door()?);
        let node = self.identity.record().node;
        for manager in door.managers.iter().filter(|other| other.node != node) {
            let other = door.to(manager);
            // Who does not answer is asked again.
            if join::beginnings(&other)
                .await
                .is_ok_and(|theirs| theirs > own)
            {
                return Ok(Turn::after(&renewal::renew(&self.identity, &other).await?));
            }
        }
        Ok(None)
    }
}

/// All that [`Follower::learn`] reads of another node. Most changes of a Node leave it as it is.
#[derive(PartialEq)]
struct Summary {
    fellow: Fellow,
    address: Option<SocketAddr>,
    is_ready: bool,
}

impl Summary {
    fn of(node: &Object) -> Self {
        let numbers = node.annotation(node_keys::CERTIFICATES).unwrap_or_default();
        Self {
            fellow: Fellow {
                role: match is_manager(node) {
                    true => Role::Manager,
                    false => Role::Worker,
                },
                certificates: numbers.split(',').map(str::to_owned).collect(),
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
    conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
}
