//! The manager's side of the join protocol.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::id::random_bytes;
use orc_base::{Error, Result};
use orc_store::{NodeId, RaftStore};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use crate::frame;
use crate::join::{JoinResponse, ListenAddress, Location, Manager, Request, encode_response};
use crate::local::LocalObjects;
use crate::membership::{Membership, Networks, NodeRecord, ensure_node};
use crate::port::{Client, ConnectionHandler, Stop};
use crate::raft_transport::{AddressHints, MemberAddress};
use orc_kube::pki::identity::Role;
use orc_kube::pki::join::JoinCredentials;
use orc_kube::pki::peer::Peer;

/// How long a client has to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Handles join, renewal and leave requests.
pub struct JoinServer {
    /// The cluster's membership records.
    pub members: Membership,
    /// The raft store, to which joining managers are added.
    pub store: RaftStore,
    /// Used to create Node objects.
    pub objects: Arc<LocalObjects>,
    /// This manager's node name.
    pub node: String,
    /// Shared with the store's transport.
    pub hints: AddressHints,
}

#[async_trait]
impl ConnectionHandler for JoinServer {
    async fn serve_connection(&self, client: Client, mut stop: Stop) -> Result<()> {
        let Client { mut stream, peer } = client;
        let source_ip = stream.get_ref().0.peer_addr()?.ip().to_canonical();
        let message = tokio::time::timeout(REQUEST_TIMEOUT, frame::read(&mut stream)).await;
        let message =
            message.map_err(|_| Error::timeout("timed out waiting for the client's request"))??;
        let message = serde_json::from_slice::<Request>(&message.bytes).map_err(|error| {
            Error::unsupported(format!(
                "unsupported request: this manager runs a different orc version: {error}"
            ))
        });
        let handled = async { self.handle(message?, peer.as_ref(), source_ip).await };
        let reply = tokio::select! {
            reply = handled => encode_response(reply),
            () = stop.wait() => encode_response(Err::<(), _>(Error::unavailable("this manager is shutting down"))),
        };
        frame::send(&mut stream, &reply).await?;
        Ok(stream.shutdown().await?)
    }
}

impl JoinServer {
    async fn handle(
        &self,
        message: Request,
        peer: Option<&Peer>,
        source_ip: IpAddr,
    ) -> Result<Value> {
        let node = || {
            peer.ok_or_else(|| {
                Error::denied("this request requires a node certificate of this cluster")
            })
        };
        let resolve = |listen: ListenAddress| {
            SocketAddr::new(listen.address.unwrap_or(source_ip), listen.port)
        };
        match message {
            Request::Join {
                request,
                listen,
                wireguard,
            } => {
                let cluster = self.members.cluster().await?;
                let networks = cluster.networks;
                if !wireguard
                    && (networks.encrypted
                        || networks.vip.is_some()
                        || cluster.unlock_key.is_some())
                {
                    return Err(Error::unsupported(
                        "this cluster uses encryption, autolock or a virtual IP, which this node's version of orc lacks: upgrade it",
                    ));
                }
                let address = resolve(listen);
                let issued = self.members.admit(&request, Some(new_member_id()), address);
                let issued = issued.await?;
                tracing::info!(node = request.node, %address, role = %issued.role, "joined");
                self.join_response(issued, &request.node, networks).await
            }
            Request::Renew { request, listen } => {
                let peer = node()?;
                // A node that gets this response removes its tasks.
                if self.members.was_removed(peer).await? {
                    return Ok(Value::Null);
                }
                let networks = self.members.cluster().await?.networks;
                let issued = self.members.renew(peer, &request, resolve(listen)).await?;
                self.join_response(issued, node_name(peer)?, networks).await
            }
            Request::JoinRaft => {
                let (node, record) = self.record(node()?).await?;
                self.add_voter(&node, &record).await?;
                Ok(Value::Null)
            }
            Request::Leave => {
                let (node, _) = self.record(node()?).await?;
                let record = self.members.remove(&node).await?;
                tracing::info!(node, "left");
                if let Some(member) = record.member {
                    self.store.remove(member).await?;
                }
                Ok(Value::Null)
            }
            // Removal cannot be checked without quorum, so any manager certificate is accepted.
            Request::LogPosition => {
                require_manager(node()?)?;
                Ok(json!(self.store.log_position()))
            }
            Request::RecoveryCount => {
                require_manager(node()?)?;
                Ok(json!(self.members.recovery_count().await?))
            }
            Request::Locate { found } => Ok(json!(self.locate(node()?, &found).await?)),
        }
    }

    async fn locate(&self, peer: &Peer, found: &[Manager]) -> Result<Location> {
        node_name(peer)?;
        let is_trusted =
            require_manager(peer).is_ok() && self.members.is_manager_locally(peer).await?;
        let mut managers = Vec::new();
        for member in self.store.status().members {
            let MemberAddress { node, socket } = member.peer.address.parse()?;
            if is_trusted && let Some(moved) = found.iter().find(|moved| moved.node == node) {
                self.hints.set(&node, moved.address);
            }
            let addresses = [socket].into_iter().chain(self.hints.get(&node));
            managers.extend(addresses.map(|address| Manager {
                node: node.clone(),
                address,
            }));
        }
        Ok(Location {
            node: self.node.clone(),
            recovery_count: self.members.recovery_count().await?,
            managers,
        })
    }

    /// The record of the node that owns the certificate. The name alone is not enough, because another node
    /// may have taken it since.
    async fn record(&self, peer: &Peer) -> Result<(String, NodeRecord)> {
        let node = node_name(peer)?;
        let removed = || Error::denied(format!("node {node} was removed from the cluster"));
        if !self.members.is_member(peer).await? {
            return Err(Error::denied(format!(
                "this certificate of node {node} is not on record"
            )));
        }
        let mut nodes = self.members.nodes().await?.into_iter();
        nodes.find(|(name, _)| name == node).ok_or_else(removed)
    }

    /// `networks` must be read before the certificate is issued, so that a node renews again if the virtual
    /// IP changed in between.
    async fn join_response(
        &self,
        issued: JoinCredentials,
        node: &str,
        networks: Networks,
    ) -> Result<Value> {
        let unlock_key = self.members.cluster().await?.unlock_key;
        let nodes = self.members.nodes().await?;
        let own_record = nodes.iter().find(|(name, _)| name == node);
        let (_, own_record) = own_record
            .ok_or_else(|| Error::denied(format!("node {node} was removed from the cluster")))?;
        // The leader also does this, but slightly later.
        ensure_node(&self.objects, &self.members, node, own_record).await?;
        let managers = nodes.iter().filter(|(_, node)| node.role == Role::Manager);
        let managers = managers.map(|(node, record)| Manager {
            node: node.clone(),
            address: record.address,
        });
        Ok(json!(JoinResponse {
            unlock_key: unlock_key.filter(|_| issued.role == Role::Manager),
            grant: issued,
            address: own_record.address,
            member: own_record.member,
            store: self.store.cluster().to_string(),
            networks,
            managers: managers.collect(),
        }))
    }

    /// Adds the manager as a raft learner, then promotes it to voter.
    async fn add_voter(&self, node: &str, record: &NodeRecord) -> Result<()> {
        let member = record
            .member
            .ok_or_else(|| Error::denied(format!("node {node} is not a manager")))?;
        let address = MemberAddress {
            node: node.to_owned(),
            socket: record.address,
        };
        let raft_peer = orc_store::Peer {
            node: member,
            address: address.to_string(),
        };
        self.store.add_learner(raft_peer).await?;
        self.store.promote(member).await
    }
}

fn require_manager(peer: &Peer) -> Result<()> {
    match peer.node.as_ref().map(|node| node.role) {
        Some(Role::Manager) => Ok(()),
        _ => Err(Error::denied("this request requires the manager role")),
    }
}

fn node_name(peer: &Peer) -> Result<&str> {
    let node = peer.node.as_ref().map(|node| node.node.as_str());
    node.ok_or_else(|| Error::denied("the certificate is not a node certificate"))
}

/// Generates a random raft member ID, so that IDs are never reused.
pub fn new_member_id() -> NodeId {
    // 53 bits, so that JSON parsers that use doubles read it exactly.
    u64::from_be_bytes(random_bytes::<8>()) >> 11
}
