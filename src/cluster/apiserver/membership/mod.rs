//! Cluster membership in the store: root CAs, join tokens, nodes and their certificates.
//!
//! ```text
//! /orc/cluster        cluster ID and settings
//! /orc/roots          the signing and trusted root CAs
//! /orc/signing        the service account token signing key
//! /orc/removed        certificate serial numbers of removed nodes
//! /orc/tokens/<id>    join tokens and their roles
//! /orc/nodes/<name>   nodes and their certificate serial numbers
//! /orc/shares/<n>     the node that owns pod subnet n
//! ```
//!
//! Every change is one guarded transaction, so two managers cannot admit two nodes with a single use of a
//! token, or under one name. A certificate is valid only while its node's record lists it: a removed node is
//! rejected immediately, and its name can be reused. Listeners check certificates in memory, through
//! [`MembershipCache::peer_check`].

mod cache;
mod certificate_state;
mod cloud;
mod networks;
mod reconcile;
mod records;
mod recovery;
mod rotation_status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::{Clock, Error, Kind, Result, Time};
use orc_store::{
    Change, CommitResult, Consistency, NodeId, Precondition, SecretKey, Store, Transaction,
};

use crate::auth::jwt::Keys;
use crate::membership::certificate_state::CertificateState;
use crate::membership::records::{Records, key};
use orc_kube::pki::ca::{self, DEFAULT_NODE_VALIDITY, IssuedCertificate};
use orc_kube::pki::identity::{ADMIN_GROUP, AltName, NodeIdentity, Role, Subject, alt_names};
use orc_kube::pki::join::{self, JoinCredentials, JoinRequest};
use orc_kube::pki::peer::Peer;
use orc_kube::pki::rotation::Roots;
use orc_kube::pki::serial::Serial;
use orc_kube::pki::token::{self, DEFAULT_MANAGER_TTL, DEFAULT_WORKER_TTL, JoinToken, TokenRecord};

pub use cache::MembershipCache;
pub use cloud::DeletedNodes;
pub use networks::Networks;
pub use reconcile::{ensure_node, reconcile};
pub use records::{ClusterRecord, NodeRecord};
pub use rotation_status::RotationStatus;

/// The default node heartbeat interval.
pub const DEFAULT_HEARTBEAT: Duration = Duration::from_secs(2);
/// Shorter intervals would overload the managers.
const MIN_HEARTBEAT: Duration = Duration::from_millis(250);
/// How many times a change is attempted when it conflicts with others.
const MAX_ATTEMPTS: usize = 200;

/// Fails with `Invalid` if a node certificate lifetime is too short or exceeds the root's. Certificates are
/// backdated by an hour, so one with less than two hours would be due for renewal almost immediately.
pub fn check_certificate_lifetime(lifetime: Option<Duration>) -> Result<()> {
    let allowed = Duration::from_secs(2 * 3600)..=ca::ROOT_VALIDITY;
    if lifetime.is_some_and(|lifetime| !allowed.contains(&lifetime)) {
        return Err(Error::invalid(
            "the certificate expiry must be between 2 hours and 10 years",
        ));
    }
    Ok(())
}

/// The initial state of a new cluster. It is built before the store opens, because the store needs the
/// certificate.
pub struct ClusterInit {
    /// The first manager's certificate and trust roots, as a join would return them.
    pub grant: JoinCredentials,
    /// The private key of that certificate.
    pub key: String,
    transaction: Transaction,
}

impl ClusterInit {
    /// `node` is the first manager, with raft ID `member`, listening at `address`.
    pub fn new(
        cluster: &str,
        node: &str,
        member: NodeId,
        address: SocketAddr,
        networks: Networks,
        unlock_key: Option<SecretKey>,
        now: Time,
    ) -> Result<Self> {
        networks.check()?;
        let identity = NodeIdentity::new(cluster, node, Role::Manager)?;
        let roots = Roots::generate(cluster, now)?;
        let (request, node_key) = ca::new_node_csr()?;
        let names = alt_names(Role::Manager, address.ip(), &networks.api_names());
        let issued = sign(
            &roots,
            &identity,
            None,
            &request,
            names,
            now,
            DEFAULT_NODE_VALIDITY,
        )?;
        let record = NodeRecord {
            role: Role::Manager,
            member: Some(member),
            address,
            subnet_index: 0,
            joined: now,
            certificates: vec![serial(&issued)?],
        };
        let cluster = ClusterRecord {
            id: cluster.to_owned(),
            created: now,
            networks,
            heartbeat: DEFAULT_HEARTBEAT,
            certificate_lifetime: None,
            inert_settings: BTreeMap::new(),
            unlock_key,
            api_addresses: Vec::new(),
            recovery_count: 0,
        };
        let transaction = Transaction {
            preconditions: vec![Precondition::Absent(key("cluster", "")?)],
            changes: vec![
                records::put("cluster", "", &cluster)?,
                records::put("roots", "", &roots)?,
                records::put("signing", "", &STANDARD.encode(Keys::generate()?))?,
                records::put("shares", "0", &node)?,
                records::put("nodes", node, &record)?,
            ],
        };
        Ok(Self {
            grant: issued,
            key: node_key,
            transaction,
        })
    }
}

/// Reads and changes cluster membership in the store.
#[derive(Clone)]
pub struct Membership {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    /// Serializes this manager's changes, which would otherwise conflict with each other.
    change_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Membership {
    pub fn new(store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Self {
        Self {
            store,
            clock,
            change_lock: Arc::default(),
        }
    }

    /// Initializes the cluster in this store. Fails with `Conflict` if it is already initialized.
    pub async fn initialize(&self, init: &ClusterInit) -> Result<()> {
        match self.store.commit(init.transaction.clone()).await? {
            CommitResult::Committed { .. } => Ok(()),
            CommitResult::Rejected { .. } => {
                Err(Error::conflict("the cluster is already initialized"))
            }
        }
    }

    /// Fails with `NotFound` before the cluster is initialized.
    pub async fn cluster(&self) -> Result<ClusterRecord> {
        Ok(self.read().await?.cluster)
    }

    /// Sets the node heartbeat interval.
    pub async fn set_heartbeat(&self, interval: Duration) -> Result<()> {
        if interval < MIN_HEARTBEAT {
            return Err(Error::invalid(format!(
                "heartbeat interval {interval:?} is too short: the minimum is {MIN_HEARTBEAT:?}"
            )));
        }
        self.update_cluster(|cluster| {
            cluster.heartbeat = interval;
            Ok(())
        })
        .await
    }

    /// Updates the cluster record. `change` runs again after a conflict.
    pub async fn update_cluster(
        &self,
        change: impl Fn(&mut ClusterRecord) -> Result<()>,
    ) -> Result<()> {
        self.transact(|records, _| {
            let mut cluster = records.cluster.clone();
            change(&mut cluster)?;
            check_certificate_lifetime(cluster.certificate_lifetime)?;
            cluster.networks.check()?;
            let change = records::put("cluster", "", &cluster)?;
            Ok(((), vec![records.cluster_unchanged()?], vec![change]))
        })
        .await
    }

    /// A number that increases whenever the settings, roots or join tokens change.
    pub async fn version(&self) -> Result<u64> {
        Ok(self.read().await?.version().0)
    }

    /// The keys that sign and verify service account tokens.
    pub async fn token_keys(&self) -> Result<Keys> {
        let key = key("signing", "")?;
        let found = self.store.get(&key, Consistency::Latest).await?.entry;
        let entry =
            found.ok_or_else(|| Error::not_found("the cluster has no token signing key"))?;
        let text: String = serde_json::from_slice(&entry.value)?;
        let bytes = STANDARD
            .decode(text)
            .map_err(|_| Error::internal("the cluster's token signing key is not valid base64"))?;
        Keys::load([bytes.as_slice()])
    }

    /// The signing and trusted root CAs.
    pub async fn roots(&self) -> Result<Roots> {
        Ok(self.read().await?.roots)
    }

    /// The roots from this manager's replica, so that it also works without quorum.
    pub async fn local_roots(&self) -> Result<Roots> {
        match Records::read(&*self.store, Consistency::Local).await {
            Err(error) if error.kind() == Kind::NotFound => self.roots().await,
            records => Ok(records?.roots),
        }
    }

    /// All nodes by name.
    pub async fn nodes(&self) -> Result<Vec<(String, NodeRecord)>> {
        let nodes = self.read().await?.nodes;
        Ok(nodes
            .into_iter()
            .map(|(name, (record, _))| (name, record))
            .collect())
    }

    /// All join tokens that have not been revoked.
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>> {
        let tokens = self.read().await?.tokens;
        Ok(tokens.into_iter().map(|(record, _)| record).collect())
    }

    /// Creates a join token for `uses` nodes, or for any number if `None`. `lifetime` defaults to the role's.
    pub async fn create_token(
        &self,
        role: Role,
        lifetime: Option<Duration>,
        uses: Option<u32>,
    ) -> Result<JoinToken> {
        self.invite(role, lifetime, uses, &[]).await
    }

    /// Like [`Self::create_token`], for the hosts at these addresses.
    pub async fn invite(
        &self,
        role: Role,
        lifetime: Option<Duration>,
        uses: Option<u32>,
        from: &[std::net::Ipv4Addr],
    ) -> Result<JoinToken> {
        self.replace_tokens(role, lifetime, uses, from, false).await
    }

    /// Creates a join token and revokes all others for that role.
    pub async fn rotate_token(
        &self,
        role: Role,
        lifetime: Option<Duration>,
        uses: Option<u32>,
    ) -> Result<JoinToken> {
        self.replace_tokens(role, lifetime, uses, &[], true).await
    }

    async fn replace_tokens(
        &self,
        role: Role,
        lifetime: Option<Duration>,
        uses: Option<u32>,
        from: &[std::net::Ipv4Addr],
        revoke_others: bool,
    ) -> Result<JoinToken> {
        let default_lifetime = match role {
            Role::Manager => DEFAULT_MANAGER_TTL,
            Role::Worker => DEFAULT_WORKER_TTL,
        };
        let lifetime = lifetime.unwrap_or(default_lifetime);
        self.transact(|records, now| {
            let digest = records.roots.signer()?.digest()?;
            let (token, mut record) = token::create(digest, role, now, lifetime, uses);
            record.from = from.to_vec();
            let mut changes = vec![records::put("tokens", &record.id, &record)?];
            for (old, _) in &records.tokens {
                if now >= old.expires || (revoke_others && old.role == role) {
                    changes.push(Change::Remove(key("tokens", &old.id)?));
                }
            }
            Ok((token, vec![records.roots_unchanged()?], changes))
        })
        .await
    }

    /// Admits a node that presents a join token and listens at `address`. Fails like [`join::admit`].
    pub async fn admit(
        &self,
        request: &JoinRequest,
        member: Option<NodeId>,
        address: SocketAddr,
    ) -> Result<JoinCredentials> {
        self.transact(|records, now| {
            let networks = &records.cluster.networks;
            let share = records.free_subnet_index().ok_or_else(|| {
                Error::exhausted(format!(
                    "all {} node subnets of the cluster's address pool are in use: remove a node, or create a cluster with a larger pool",
                    networks.subnet_count()
                ))
            })?;
            let tokens: Vec<_> = records
                .tokens
                .iter()
                .map(|(token, _)| token.clone())
                .collect();
            let nodes: Vec<_> = records.nodes.keys().cloned().collect();
            let cluster = join::Cluster {
                id: &records.cluster.id,
                roots: &records.roots,
                tokens: &tokens,
                nodes: &nodes,
                api: &records.cluster.api_names(),
                now,
                validity: records.cluster.node_certificate_lifetime(),
            };
            let (issued, used) = join::admit(&cluster, request, address.ip())?;
            let record = NodeRecord {
                role: issued.role,
                member: member.filter(|_| issued.role == Role::Manager),
                address,
                subnet_index: share,
                joined: now,
                certificates: vec![serial(&issued)?],
            };
            let preconditions = vec![
                Precondition::Absent(key("shares", &share.to_string())?),
                records.roots_unchanged()?,
                records.token_unchanged(&used.id)?,
                Precondition::Absent(key("nodes", &request.node)?),
            ];
            let token = match used.uses_left {
                Some(0) => Change::Remove(key("tokens", &used.id)?),
                _ => records::put("tokens", &used.id, &used)?,
            };
            let changes = vec![
                token,
                records::put("shares", &share.to_string(), &request.node)?,
                records::put("nodes", &request.node, &record)?,
            ];
            Ok((issued, preconditions, changes))
        })
        .await
    }

    /// Whether a certificate is on record for a current node of this cluster.
    pub async fn is_member(&self, peer: &Peer) -> Result<bool> {
        Ok(self.read().await?.certificate_state(peer) == CertificateState::Current)
    }

    /// Whether a certificate belongs to a manager, according to this manager's replica. Needs no quorum.
    pub async fn is_manager_locally(&self, peer: &Peer) -> Result<bool> {
        let records = Records::read(&*self.store, Consistency::Local).await?;
        let node = records.node_of(peer, &[CertificateState::Current, CertificateState::Newer]);
        Ok(node.is_ok_and(|(_, record)| record.role == Role::Manager))
    }

    /// Whether a certificate's node is recorded as removed.
    pub async fn was_removed(&self, peer: &Peer) -> Result<bool> {
        Ok(self.read().await?.certificate_state(peer) == CertificateState::Removed)
    }

    /// Renews a node's certificate. `request` is a base64 CSR, as for joining. Fails with `Denied` if the
    /// node is no longer a member.
    pub async fn renew(
        &self,
        peer: &Peer,
        request: &str,
        address: SocketAddr,
    ) -> Result<JoinCredentials> {
        let request = STANDARD
            .decode(request)
            .map_err(|_| Error::invalid("the certificate signing request is not valid base64"))?;
        self.transact(|records, now| {
            let (name, mut record) =
                records.node_of(peer, &[CertificateState::Current, CertificateState::Newer])?;
            let identity = NodeIdentity::new(&records.cluster.id, &name, record.role)?;
            let names = alt_names(record.role, address.ip(), &records.cluster.api_names());
            let lifetime = records.cluster.node_certificate_lifetime();
            let previous = Serial::parse(&peer.serial);
            let issued = sign(
                &records.roots,
                &identity,
                previous,
                &request,
                names,
                now,
                lifetime,
            )?;
            record.address = address;
            // The current certificate and the new one.
            record.certificates = vec![peer.serial.clone(), serial(&issued)?];
            let preconditions = vec![records.roots_unchanged()?, records.node_unchanged(&name)?];
            Ok((
                issued,
                preconditions,
                vec![records::put("nodes", &name, &record)?],
            ))
        })
        .await
    }

    /// Makes a node a manager with raft ID `member`, or a worker. Its certificate carries the new role after
    /// the next renewal, which it is asked to do immediately.
    pub async fn set_role(&self, node: &str, role: Role, member: Option<NodeId>) -> Result<()> {
        self.transact(|records, _| {
            let mut record = records.node(node)?;
            record.role = role;
            record.member = member.filter(|_| role == Role::Manager);
            let managers = records
                .nodes
                .iter()
                .filter(|(name, (other, _))| other.role == Role::Manager && *name != node);
            if role == Role::Worker && managers.count() == 0 {
                return Err(Error::conflict(format!(
                    "{node} is the only manager: promote another node first"
                )));
            }
            let preconditions = vec![records.node_unchanged(node)?];
            Ok((
                (),
                preconditions,
                vec![records::put("nodes", node, &record)?],
            ))
        })
        .await
    }

    /// Removes a node and revokes its certificates. Fails with `NotFound` for an unknown name.
    pub async fn remove(&self, node: &str) -> Result<NodeRecord> {
        self.transact(|records, _| {
            let record = records.node(node)?;
            let (unchanged, removal) = records.record_removal(&record)?;
            let preconditions = vec![records.node_unchanged(node)?, unchanged];
            let changes = vec![
                removal,
                Change::Remove(key("shares", &record.subnet_index.to_string())?),
                Change::Remove(key("nodes", node)?),
            ];
            Ok((record, preconditions, changes))
        })
        .await
    }

    /// Starts a root CA rotation. Join tokens contain the root's digest, so all are revoked as the rotation
    /// advances.
    pub async fn rotate_root(&self) -> Result<()> {
        self.transact(|records, now| {
            let roots = records.roots.begin(&records.cluster.id, now)?;
            Ok((
                (),
                vec![records.roots_unchanged()?],
                vec![records::put("roots", "", &roots)?],
            ))
        })
        .await
    }

    /// Extends the root certificate before it expires, or if it was issued with a wrong clock.
    pub async fn extend_root(&self) -> Result<()> {
        self.transact(|records, now| {
            let mut roots = records.roots.clone();
            let mut changes = Vec::new();
            if let Roots::Stable { root } = &mut roots
                && let Some(certificate) = records.roots.signer()?.extended(now)?
            {
                root.certificate = certificate;
                changes.push(records::put("roots", "", &roots)?);
            }
            Ok(((), vec![records.roots_unchanged()?], changes))
        })
        .await
    }

    /// Advances a root rotation if all nodes report that they are ready for the next step. Returns whether it
    /// advanced.
    pub async fn advance_root_rotation(
        &self,
        progress: &[orc_kube::pki::rotation::NodeProgress],
    ) -> Result<bool> {
        self.transact(|records, _| {
            let missing = records
                .nodes
                .keys()
                .any(|name| !progress.iter().any(|report| report.node == *name));
            let Some(next) = records.roots.step(progress)?.filter(|_| !missing) else {
                return Ok((false, vec![], vec![]));
            };
            let mut changes = vec![records::put("roots", "", &next)?];
            for (token, _) in &records.tokens {
                changes.push(Change::Remove(key("tokens", &token.id)?));
            }
            Ok((true, vec![records.roots_unchanged()?], changes))
        })
        .await
    }

    /// Issues an administrator's certificate and key.
    pub async fn issue_admin_certificate(
        &self,
        name: &str,
        lifetime: Duration,
    ) -> Result<IssuedCertificate> {
        let subject = Subject::User {
            name: name.to_owned(),
            groups: vec![ADMIN_GROUP.to_owned()],
        };
        let signer = self.local_roots().await?.signer()?;
        signer.issue(&subject, self.clock.now(), lifetime)
    }

    async fn read(&self) -> Result<Records> {
        Records::read(&*self.store, Consistency::Latest).await
    }

    /// Reads, decides and commits, retrying on conflict.
    async fn transact<T>(
        &self,
        decide: impl Fn(&Records, Time) -> Result<(T, Vec<Precondition>, Vec<Change>)>,
    ) -> Result<T> {
        let mut lock = None;
        for _ in 0..MAX_ATTEMPTS {
            let records = self.read().await?;
            let (result, preconditions, changes) = decide(&records, self.clock.now())?;
            if changes.is_empty() {
                return Ok(result);
            }
            let transaction = Transaction {
                preconditions,
                changes,
            };
            if let CommitResult::Committed { .. } = self.store.commit(transaction).await? {
                return Ok(result);
            }
            // Lock only after a conflict. Otherwise, without quorum, changes would queue behind each other's
            // timeouts.
            if lock.is_none() {
                lock = Some(self.change_lock.lock().await);
            }
        }
        Err(Error::conflict(
            "too many concurrent changes to cluster membership: try again",
        ))
    }
}

fn sign(
    roots: &Roots,
    identity: &NodeIdentity,
    previous: Option<Serial>,
    request: &[u8],
    names: Vec<AltName>,
    now: Time,
    lifetime: Duration,
) -> Result<JoinCredentials> {
    let subject = Subject::Node {
        identity: identity.clone(),
        names,
    };
    let certificate = roots
        .signer()?
        .sign_renewal(previous, request, &subject, now, lifetime)?;
    Ok(JoinCredentials {
        cluster: identity.cluster.clone(),
        role: identity.role,
        chain: certificate + &roots.chain().concat(),
        roots: roots.trusted_roots().concat(),
    })
}

/// The serial number of the issued certificate.
fn serial(issued: &JoinCredentials) -> Result<String> {
    Ok(Peer::from_pem(&issued.chain)?.serial)
}
