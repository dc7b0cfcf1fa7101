//! The member record: this host's persistent identity in its cluster, including its certificate and key.
//!
//! The record is one file, replaced atomically and readable only by root.

mod tls;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_apiserver::join::{JoinResponse, ListenAddress, Manager};
use orc_apiserver::raft_transport::AddressHints;
use orc_base::fs::{self, Durability};
use orc_base::task::blocking;
use orc_base::{Clock, Error, Result};
use orc_kube::pki::identity::Role;
use orc_kube::pki::reloadable::ReloadableCert;
use orc_kube::pki::trust::TrustStore;
use orc_store::{KeySource, NodeId, SecretKey};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::record_file;

/// The on-disk format.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct MemberRecord {
    /// The node's name.
    pub(crate) node: String,
    pub(crate) listen: SocketAddr,
    /// The latest join or renewal response.
    #[serde(rename = "welcome")]
    pub(crate) join_response: JoinResponse,
    /// The certificate's private key, in PEM format.
    pub(crate) key: String,
    /// The advertised address was seen on an interface, so it is not that of a NAT gateway.
    #[serde(default)]
    pub(crate) owns_address: bool,
    /// The store's encryption key, if autolock is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) store_key: Option<SecretKey>,
}

impl MemberRecord {
    pub(crate) fn role(&self) -> Role {
        self.join_response.grant.role
    }

    pub(crate) fn cluster(&self) -> &str {
        &self.join_response.grant.cluster
    }

    /// Listing interfaces can wait seconds for the kernel's RTNL lock, which must not stall raft and the controllers.
    pub(crate) async fn has_lost_address(&self) -> bool {
        let address = self.join_response.address.ip();
        let is_local = move || Ok(crate::addresses::is_local(address));
        self.owns_address && !blocking(is_local).await.unwrap_or(true)
    }

    pub(crate) fn raft_id(&self) -> Result<NodeId> {
        let id = self.join_response.member;
        id.ok_or_else(|| Error::internal("manager has no raft ID"))
    }

    /// Whether `response` is for another role or raft member than this record.
    pub(crate) fn changes_role(&self, response: &JoinResponse) -> bool {
        response.grant.role != self.role() || response.member != self.join_response.member
    }

    pub(crate) fn advertised_address(&self) -> ListenAddress {
        let address = self.join_response.address;
        ListenAddress {
            address: Some(address.ip()),
            port: address.port(),
        }
    }
}

/// The role and the valid certificates of a cluster node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeCredentials {
    pub(crate) role: Role,
    /// The serial numbers of the certificates that the node may present.
    pub(crate) serials: Vec<String>,
}

pub(crate) type KnownNodes = BTreeMap<String, NodeCredentials>;

/// This host's identity and TLS credentials in its cluster.
pub(crate) struct Identity {
    path: PathBuf,
    record: RwLock<MemberRecord>,
    /// All nodes of the cluster. `None` until the first list is received.
    nodes: Arc<RwLock<Option<KnownNodes>>>,
    /// The address at which this node connects to itself. `None` until it listens.
    local_address: RwLock<Option<SocketAddr>>,
    /// Held while the cluster's unlock key is read and applied.
    pub(crate) unlock_key_lock: tokio::sync::Mutex<()>,
    /// Held during a renewal, so that one for the old address cannot undo a change of address.
    pub(crate) renewal_lock: tokio::sync::Mutex<()>,
    pub(crate) manager_hints: AddressHints,
    /// Why the certificate cannot be renewed, with the fix.
    pub(crate) renewal_failure: watch::Sender<Option<Error>>,
    certificate: Arc<ReloadableCert>,
    trust: Arc<TrustStore>,
    clock: Arc<dyn Clock>,
}

impl Identity {
    /// Creates an identity and persists its record.
    pub(crate) fn create(
        directory: &Path,
        record: MemberRecord,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>> {
        fs::create_dir_all(directory, 0o700)?;
        let path = path(directory);
        let identity = Self::new(path, record, clock)?;
        identity.update(|_| ())?;
        Ok(identity)
    }

    /// Whether [`Self::load`] needs the unlock key.
    pub(crate) fn is_locked(directory: &Path) -> Result<bool> {
        record_file::is_locked(&path(directory))
    }

    /// `None` if there is no record.
    pub(crate) fn load(
        directory: &Path,
        unlock_key: Option<&SecretKey>,
        clock: Arc<dyn Clock>,
    ) -> Result<Option<Arc<Self>>> {
        let path = path(directory);
        let record = record_file::read(&path, unlock_key)?;
        record
            .map(|record| Self::new(path, record, clock))
            .transpose()
    }

    fn new(path: PathBuf, record: MemberRecord, clock: Arc<dyn Clock>) -> Result<Arc<Self>> {
        let issued = &record.join_response.grant;
        Ok(Arc::new(Self {
            path,
            certificate: Arc::new(ReloadableCert::new(&issued.chain, &record.key)?),
            trust: Arc::new(TrustStore::new([issued.roots.as_str()])?),
            record: RwLock::new(record),
            nodes: Arc::default(),
            local_address: RwLock::default(),
            unlock_key_lock: tokio::sync::Mutex::default(),
            renewal_lock: tokio::sync::Mutex::default(),
            manager_hints: AddressHints::default(),
            renewal_failure: watch::Sender::new(None),
            clock,
        }))
    }

    pub(crate) fn record(&self) -> MemberRecord {
        self.record.read().clone()
    }

    /// The directory with the record and the store.
    pub(crate) fn directory(&self) -> PathBuf {
        self.path.with_file_name("")
    }

    pub(crate) fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }

    /// Applies a join or renewal response. New connections use the new certificate.
    pub(crate) fn apply_response(&self, mut response: JoinResponse, key: String) -> Result<()> {
        let (issued, private_key) = (response.grant.clone(), key.clone());
        ReloadableCert::new(&issued.chain, &key)?;
        self.trust.replace([issued.roots.as_str()])?;
        // Persist the certificate before using it: renewing with an unsaved certificate would supersede the
        // one on disk.
        self.update(|record| {
            // A manager takes the unlock key from its store, which may be newer than this response.
            if record.role() == response.grant.role {
                response.unlock_key = record.join_response.unlock_key.take();
            }
            (record.join_response, record.key) = (response, key);
        })?;
        self.certificate.replace(&issued.chain, &private_key)
    }

    /// Writes the change to disk before applying it in memory.
    pub(crate) fn update(&self, change: impl FnOnce(&mut MemberRecord)) -> Result<()> {
        let mut record = self.record.write();
        let mut next = record.clone();
        change(&mut next);
        write(&self.path, &mut next)?;
        *record = next;
        Ok(())
    }

    /// Persists the managers' addresses. An empty list is ignored.
    pub(crate) fn set_managers(&self, managers: Vec<Manager>) -> Result<()> {
        if managers.is_empty() || self.record().join_response.managers == managers {
            return Ok(());
        }
        self.update(|record| record.join_response.managers = managers)
    }

    pub(crate) fn set_local_address(&self, address: SocketAddr) {
        *self.local_address.write() = Some(address);
    }

    /// The address at which this node connects to itself, even if its advertised address is gone.
    pub(crate) fn local_address(&self) -> SocketAddr {
        let local = *self.local_address.read();
        local.unwrap_or_else(|| self.record().join_response.address)
    }

    /// The managers, with this node's own entry set to its local address.
    pub(crate) fn managers(&self) -> Vec<Manager> {
        let MemberRecord {
            node,
            join_response,
            ..
        } = self.record();
        let mut managers = join_response.managers;
        for manager in managers.iter_mut().filter(|manager| manager.node == node) {
            manager.address = self.local_address();
        }
        managers
    }

    pub(crate) fn set_nodes(&self, nodes: KnownNodes) {
        *self.nodes.write() = Some(nodes);
    }
}

/// Writes the record, encrypted if it has an unlock key, and moves the store's key into or out of it.
fn write(path: &Path, record: &mut MemberRecord) -> Result<()> {
    let key_file = path.with_file_name("store.key");
    let Some(unlock_key) = record.join_response.unlock_key.clone() else {
        if let Some(key) = record.store_key.take() {
            fs::write_atomic(&key_file, &key.0, Durability::Synced)?;
        }
        return record_file::write(path, record, None);
    };
    let has_key_file = key_file.try_exists()?;
    if record.store_key.is_none() {
        let stored = has_key_file.then(|| KeySource::File(key_file.clone()).read());
        record.store_key = Some(stored.transpose()?.unwrap_or_else(SecretKey::generate));
    }
    record_file::write(path, record, Some(&unlock_key))?;
    if has_key_file {
        fs::remove_file(&key_file)?;
        // Otherwise the removed file could reappear after a power failure.
        std::fs::File::open(path.with_file_name("."))?.sync_all()?;
    }
    Ok(())
}

fn path(directory: &Path) -> PathBuf {
    directory.join("member.json")
}

#[cfg(test)]
mod tests;
