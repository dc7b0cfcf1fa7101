//! A manager's side.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::id::random_bytes;
use orc_base::{Error, Result};
use orc_store::{NodeId, Peer as Seat, RaftStore};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use crate::frame;
use crate::join::{JoinResponse, ListenAddress, Manager, Question, answer};
use crate::membership::{Members, Networks, NodeRecord, ensure_node};
use crate::port::{Answer, Client, Stop};
use crate::raft_transport::MemberAddress;
use orc_kube::Objects;
use orc_kube::pki::identity::Role;
use orc_kube::pki::join::JoinAnswer;
use orc_kube::pki::peer::Peer;

/// How long a machine may take to say what it wants.
const QUESTION: Duration = Duration::from_secs(10);

/// Lets machines in and out.
pub struct JoinServer {
    /// Who belongs to the cluster.
    pub members: Members,
    /// Where managers take their seats.
    pub store: RaftStore,
    /// Where Nodes are made.
    pub objects: Arc<dyn Objects>,
}

#[async_trait]
impl Answer for JoinServer {
    async fn answer(&self, client: Client, mut stop: Stop) -> Result<()> {
        let Client { mut stream, peer } = client;
        let from = stream.get_ref().0.peer_addr()?.ip().to_canonical();
        let question = tokio::time::timeout(QUESTION, frame::read(&mut stream)).await;
        let question = question
            .map_err(|_| Error::timeout("timed out waiting for the client's request"))??;
        let question = serde_json::from_slice::<Question>(&question.bytes).map_err(|error| {
            Error::unsupported(format!(
                "unsupported request: this manager runs a different orc version: {error}"
            ))
        });
        let decided = async { self.decide(question?, peer.as_ref(), from).await };
        let reply = tokio::select! {
            reply = decided => answer(reply),
            () = stop.wait() => answer(Err::<(), _>(Error::unavailable("this manager is shutting down"))),
        };
        frame::send(&mut stream, &reply).await?;
        Ok(stream.shutdown().await?)
    }
}

impl JoinServer {
    async fn decide(&self, question: Question, peer: Option<&Peer>, from: IpAddr) -> Result<Value> {
        let node = || {
            peer.ok_or_else(|| {
                Error::denied("this request requires a node certificate of this cluster")
            })
        };
        let at = |place: ListenAddress| SocketAddr::new(place.address.unwrap_or(from), place.port);
        match question {
            Question::Join {
                request,
                place,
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
                let address = at(place);
                let answer = self.members.admit(&request, Some(new_member()), address);
                let answer = answer.await?;
                tracing::info!(node = request.node, %address, role = %answer.role, "joined");
                self.welcome(answer, &request.node, networks).await
            }
            Question::Renew { request, place } => {
                let peer = node()?;
                // A node that gets this answer removes its tasks.
                if self.members.was_removed(peer).await? {
                    return Ok(Value::Null);
                }
                let networks = self.members.cluster().await?.networks;
                let answer = self.members.renew(peer, &request, at(place)).await?;
                self.welcome(answer, name(peer)?, networks).await
            }
            Question::TakeSeat => {
                let (node, record) = self.record(node()?).await?;
                self.seat(&node, &record).await?;
                Ok(Value::Null)
            }
            Question::Leave => {
                let (node, _) = self.record(node()?).await?;
                let record = self.members.remove(&node).await?;
                tracing::info!(node, "left");
                if let Some(member) = record.member {
                    self.store.remove(member).await?;
                }
                Ok(Value::Null)
            }
            // Nobody can say who was removed while there is no majority: a manager's certificate is enough.
            Question::Extent => {
                of_manager(node()?)?;
                Ok(json!(self.store.extent()))
            }
            Question::Beginnings => {
                of_manager(node()?)?;
                Ok(json!(self.members.beginnings().await?))
            }
        }
    }

    /// The node whose certificate it is. The name alone is not enough: another machine may have it by now.
    async fn record(&self, peer: &Peer) -> Result<(String, NodeRecord)> {
        let node = name(peer)?;
        let removed = || Error::denied(format!("node {node} was removed from the cluster"));
        if !self.members.knows(peer).await? {
            return Err(Error::denied(format!(
                "this certificate of node {node} is not on record"
            )));
        }
        let mut nodes = self.members.nodes().await?.into_iter();
        nodes.find(|(name, _)| name == node).ok_or_else(removed)
    }

    /// `networks` must be older than the certificate, so that a node renews again if the virtual IP changed between.
    async fn welcome(&self, answer: JoinAnswer, node: &str, networks: Networks) -> Result<Value> {
        let unlock_key = self.members.cluster().await?.unlock_key;
        let nodes = self.members.nodes().await?;
        let own = nodes.iter().find(|(name, _)| name == node);
        let (_, own) =
            own.ok_or_else(|| Error::denied(format!("node {node} was removed from the cluster")))?;
        // The leader does it as well, a moment later.
        ensure_node(&*self.objects, &self.members, node, own).await?;
        let managers = nodes.iter().filter(|(_, node)| node.role == Role::Manager);
        let managers = managers.map(|(node, record)| Manager {
            node: node.clone(),
            address: record.address,
        });
        Ok(json!(JoinResponse {
            unlock_key: unlock_key.filter(|_| answer.role == Role::Manager),
            answer,
            address: own.address,
            member: own.member,
            store: self.store.cluster().to_string(),
            networks,
            managers: managers.collect(),
        }))
    }

    /// First it learns, then it decides.
    async fn seat(&self, node: &str, record: &NodeRecord) -> Result<()> {
        let member = record
            .member
            .ok_or_else(|| Error::denied(format!("node {node} is not a manager")))?;
        let address = MemberAddress {
            node: node.to_owned(),
            place: record.address,
        };
        let seat = Seat {
            node: member,
            address: address.to_string(),
        };
        self.store.add(seat).await?;
        self.store.promote(member).await
    }
}

fn of_manager(peer: &Peer) -> Result<()> {
    match peer.node.as_ref().map(|node| node.role) {
        Some(Role::Manager) => Ok(()),
        _ => Err(Error::denied("this request requires the manager role")),
    }
}

fn name(peer: &Peer) -> Result<&str> {
    let node = peer.node.as_ref().map(|node| node.node.as_str());
    node.ok_or_else(|| Error::denied("the certificate is not a node certificate"))
}

/// A number that no member of the store ever had.
pub fn new_member() -> NodeId {
    // Small enough for JSON readers that know only doubles.
    u64::from_be_bytes(random_bytes::<8>()) >> 11
}
