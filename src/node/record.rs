//! What a machine keeps of its part in a cluster: who it is there, and by which certificate.
//!
//! One file, replaced whole and readable by root alone. Whoever holds an [`Identity`] shows the certificate
//! that is current when a connection begins.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use orc_apiserver::join::{self, JoinResponse, ListenAddress, Manager};
use orc_base::fs::{self, Durability};
use orc_base::task::blocking;
use orc_base::{Clock, Error, Result};
use orc_kube::pki::identity::Role;
use orc_kube::pki::live::Live;
use orc_kube::pki::tls::{self, ClientCertificates};
use orc_kube::pki::trust::{Gate, Trust, open_gate};
use orc_store::{KeySource, NodeId, SecretKey};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::record_file;

/// Nodes ignore the dates of a manager's certificate: its holder has the CA's key and could sign any dates, and
/// managers that were off for long must form a quorum before anything can be renewed.
const MANAGERS: &[Role] = &[Role::Manager];
/// An expired worker can only use the join protocol, to renew, and be told where the managers are.
const ALL_NODES: &[Role] = &[Role::Manager, Role::Worker];

/// The file as it is written.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The node's name.
    pub(crate) node: String,
    /// Where it listens.
    pub(crate) listen: SocketAddr,
    /// What the cluster said last.
    pub(crate) welcome: JoinResponse,
    /// The private key of its certificate, PEM.
    pub(crate) key: String,
    /// The advertised address was seen on an interface, so it is not that of a NAT gateway.
    #[serde(default)]
    pub(crate) owns_address: bool,
    /// With autolock, the key of the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) store_key: Option<SecretKey>,
}

impl Record {
    pub(crate) fn role(&self) -> Role {
        self.welcome.answer.role
    }

    pub(crate) fn cluster(&self) -> &str {
        &self.welcome.answer.cluster
    }

    /// Listing interfaces can wait seconds for the kernel's RTNL lock, which must not stall raft and the controllers.
    pub(crate) async fn has_lost_address(&self) -> bool {
        let address = self.welcome.address.ip();
        let is_local = move || Ok(crate::addresses::is_local(address));
        self.owns_address && !blocking(is_local).await.unwrap_or(true)
    }

    /// A manager's number in the store.
    pub(crate) fn number(&self) -> Result<NodeId> {
        let number = self.welcome.member;
        number.ok_or_else(|| Error::internal("manager has no raft ID"))
    }

    /// Where it is to be found, as it says itself.
    pub(crate) fn place(&self) -> ListenAddress {
        let address = self.welcome.address;
        ListenAddress {
            address: Some(address.ip()),
            port: address.port(),
        }
    }
}

/// Another node as all see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fellow {
    /// What it is.
    pub(crate) role: Role,
    /// The numbers of the certificates that it may show.
    pub(crate) certificates: Vec<String>,
}

/// Nodes by name.
pub(crate) type Fellows = BTreeMap<String, Fellow>;

/// Who this machine is in its cluster.
pub(crate) struct Identity {
    path: PathBuf,
    record: RwLock<Record>,
    /// All nodes, as the cluster says; nothing until that was heard.
    nodes: Arc<RwLock<Option<Fellows>>>,
    /// Where this node reaches itself, once it listens.
    local: RwLock<Option<SocketAddr>>,
    /// Held while the cluster's unlock key is read and applied.
    pub(crate) unlock_key_turn: tokio::sync::Mutex<()>,
    /// Why the certificate cannot be renewed, with the fix.
    pub(crate) renewal_failure: watch::Sender<Option<Error>>,
    live: Arc<Live>,
    trust: Arc<Trust>,
    clock: Arc<dyn Clock>,
}

impl Identity {
    /// Keeps a record, from now on.
    pub(crate) fn begin(
        directory: &Path,
        record: Record,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>> {
        fs::create_dir_all(directory, 0o700)?;
        let path = path(directory);
        let identity = Self::of(path, record, clock)?;
        identity.update(|_| ())?;
        Ok(identity)
    }

    /// Whether [`Self::load`] needs the unlock key.
    pub(crate) fn is_locked(directory: &Path) -> Result<bool> {
        record_file::is_locked(&path(directory))
    }

    /// What is kept, if anything is.
    pub(crate) fn load(
        directory: &Path,
        unlock_key: Option<&SecretKey>,
        clock: Arc<dyn Clock>,
    ) -> Result<Option<Arc<Self>>> {
        let path = path(directory);
        let record = record_file::read(&path, unlock_key)?;
        record
            .map(|record| Self::of(path, record, clock))
            .transpose()
    }

    fn of(path: PathBuf, record: Record, clock: Arc<dyn Clock>) -> Result<Arc<Self>> {
        let answer = &record.welcome.answer;
        Ok(Arc::new(Self {
            path,
            live: Arc::new(Live::new(&answer.chain, &record.key)?),
            trust: Arc::new(Trust::new([answer.roots.as_str()])?),
            record: RwLock::new(record),
            nodes: Arc::default(),
            local: RwLock::default(),
            unlock_key_turn: tokio::sync::Mutex::default(),
            renewal_failure: watch::Sender::new(None),
            clock,
        }))
    }

    pub(crate) fn record(&self) -> Record {
        self.record
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(crate) fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }

    /// Takes over what the cluster says now; connections that begin from now on show it.
    pub(crate) fn take(&self, mut welcome: JoinResponse, key: String) -> Result<()> {
        let (answer, private_key) = (welcome.answer.clone(), key.clone());
        Live::new(&answer.chain, &key)?;
        self.trust.replace([answer.roots.as_str()])?;
        // Stored before it is used: renewing with an unsaved certificate would supersede the one on disk.
        self.update(|record| {
            // A manager follows the unlock key in its store, which may be newer than this answer.
            if record.role() == welcome.answer.role {
                welcome.unlock_key = record.welcome.unlock_key.take();
            }
            (record.welcome, record.key) = (welcome, key);
        })?;
        self.live.replace(&answer.chain, &private_key)
    }

    /// Changes the record, on disk first.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Record)) -> Result<()> {
        let mut record = self.record.write().unwrap_or_else(PoisonError::into_inner);
        let mut next = record.clone();
        change(&mut next);
        write(&self.path, &mut next)?;
        *record = next;
        Ok(())
    }

    /// Remembers where managers are.
    pub(crate) fn set_managers(&self, managers: Vec<Manager>) -> Result<()> {
        if managers.is_empty() || self.record().welcome.managers == managers {
            return Ok(());
        }
        self.update(|record| record.welcome.managers = managers)
    }

    pub(crate) fn set_local(&self, address: SocketAddr) {
        *self.local.write().unwrap_or_else(PoisonError::into_inner) = Some(address);
    }

    /// Where this node reaches itself, whatever has become of its advertised address.
    pub(crate) fn local(&self) -> SocketAddr {
        let local = *self.local.read().unwrap_or_else(PoisonError::into_inner);
        local.unwrap_or_else(|| self.record().welcome.address)
    }

    /// The managers, as this node reaches them.
    pub(crate) fn managers(&self) -> Vec<Manager> {
        let Record { node, welcome, .. } = self.record();
        let mut managers = welcome.managers;
        for own in managers.iter_mut().filter(|manager| manager.node == node) {
            own.address = self.local();
        }
        managers
    }

    /// Remembers who belongs to the cluster.
    pub(crate) fn set_nodes(&self, nodes: Fellows) {
        *self.nodes.write().unwrap_or_else(PoisonError::into_inner) = Some(nodes);
    }

    /// Lets in nodes of the cluster as it is now. While a worker has not heard who they are, it lets in whoever has
    /// a certificate.
    pub(crate) fn gate(&self) -> Gate {
        let nodes = self.nodes.clone();
        Arc::new(move |peer| {
            let nodes = nodes.read().unwrap_or_else(PoisonError::into_inner);
            let (Some(nodes), Some(node)) = (&*nodes, &peer.node) else {
                return Ok(());
            };
            let known = nodes
                .get(&node.node)
                .filter(|known| known.role == node.role);
            match known.is_some_and(|known| known.certificates.contains(&peer.serial)) {
                true => Ok(()),
                false => Err(Error::denied(format!(
                    "node {} is no longer a {} in this cluster, or its certificate was replaced",
                    node.node, node.role
                ))),
            }
        })
    }

    /// What this machine asks others with.
    pub(crate) fn client(&self) -> Result<rustls::ClientConfig> {
        self.client_ignoring_dates_of(MANAGERS)
    }

    /// For telling a worker where the managers are.
    pub(crate) fn announcer(&self) -> Result<rustls::ClientConfig> {
        self.client_ignoring_dates_of(ALL_NODES)
    }

    fn client_ignoring_dates_of(&self, roles: &'static [Role]) -> Result<rustls::ClientConfig> {
        let (live, trust) = (self.live.clone(), self.trust.ignoring_dates_of(roles));
        tls::client(Some(live), trust, open_gate(), &[], self.clock())
    }

    /// What it answers others with.
    pub(crate) fn server(
        &self,
        gate: Gate,
        clients: ClientCertificates,
        protocols: &[&str],
    ) -> Result<Arc<rustls::ServerConfig>> {
        let roles = if protocols == [join::PROTOCOL] {
            ALL_NODES
        } else {
            MANAGERS
        };
        let (live, trust) = (self.live.clone(), self.trust.ignoring_dates_of(roles));
        let config = tls::server(live, trust, gate, clients, protocols, self.clock())?;
        Ok(Arc::new(config))
    }

    /// The way to the managers; this machine itself is asked last.
    pub(crate) fn door(&self) -> Result<join::ManagerClient> {
        let record = self.record();
        let mut managers = self.managers();
        managers.sort_by_key(|manager| manager.node == record.node);
        Ok(join::ManagerClient {
            cluster: record.cluster().to_owned(),
            tls: self.client()?,
            managers,
        })
    }
}

/// Writes the record, encrypted if it has an unlock key, and moves the store's key into or out of it.
fn write(path: &Path, record: &mut Record) -> Result<()> {
    let key_file = path.with_file_name("store.key");
    let Some(unlock_key) = record.welcome.unlock_key.clone() else {
        if let Some(key) = record.store_key.take() {
            fs::write_atomic(&key_file, &key.0, Durability::Synced)?;
        }
        return record_file::write(path, record, None);
    };
    let has_key_file = key_file.try_exists()?;
    if record.store_key.is_none() {
        let kept = has_key_file.then(|| KeySource::File(key_file.clone()).read());
        record.store_key = Some(kept.transpose()?.unwrap_or_else(SecretKey::generate));
    }
    record_file::write(path, record, Some(&unlock_key))?;
    if has_key_file {
        fs::remove_file(&key_file)?;
        // Otherwise a power failure could bring the file back.
        std::fs::File::open(path.with_file_name("."))?.sync_all()?;
    }
    Ok(())
}

fn path(directory: &Path) -> PathBuf {
    directory.join("member.json")
}
