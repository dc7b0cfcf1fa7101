//! Handles RPCs from other members.
//!
//! The transport authenticates the sender and decides whether its role may access the store. This module
//! checks the cluster ID and the recipient, and that the sender has not been removed.

use bytes::Bytes;
use openraft::raft::SnapshotResponse;
use orc_base::{Error, Result};
use tokio::sync::Mutex;

use crate::map::Limits;
use crate::raft::leader::{ProposeResult, Raft, propose, read_index, stopped_error};
use crate::raft::members;
use crate::raft::message::{
    AppendRange, Envelope, Request, Response, SnapshotChunk, decode, encode,
};
use crate::raft::options::ClusterId;
use crate::raft::state_machine::{Snapshot, StateMachine};
use crate::snapshot::Assembler;
use crate::transport::NodeId;

pub(crate) struct RpcHandler {
    raft: Raft,
    state_machine: StateMachine,
    node: NodeId,
    cluster: ClusterId,
    limits: Limits,
    /// The snapshot being received. A newer transfer replaces it.
    incoming: Mutex<Option<IncomingSnapshot>>,
}

struct IncomingSnapshot {
    from: NodeId,
    transfer_id: u64,
    next_chunk: u64,
    assembler: Assembler,
}

impl RpcHandler {
    pub(crate) fn new(
        raft: Raft,
        state_machine: StateMachine,
        (node, cluster): (NodeId, ClusterId),
        limits: Limits,
    ) -> Self {
        Self {
            raft,
            state_machine,
            node,
            cluster,
            limits,
            incoming: Mutex::new(None),
        }
    }

    /// Handles a message and returns the encoded response, which may be an error.
    pub(crate) async fn receive(&self, from: NodeId, message: &[u8]) -> Bytes {
        let response = self.dispatch(from, message).await;
        let response = response.unwrap_or_else(|error| Response::from_error(&error));
        encode(&response).unwrap_or_else(|error| {
            encode(&Response::from_error(&error))
                .expect("an error response fits the message size limit")
        })
    }

    async fn dispatch(&self, from: NodeId, message: &[u8]) -> Result<Response> {
        let envelope: Envelope = decode(message)?;
        self.authorize(from, &envelope)?;
        let raft = &self.raft;
        Ok(match envelope.request {
            Request::Append(request) => {
                let range = AppendRange::of(&request);
                let result = raft.append_entries(request).await.map_err(stopped_error)?;
                Response::Append(range.response(&result))
            }
            Request::Vote(request) => {
                Response::Vote(raft.vote(request).await.map_err(stopped_error)?)
            }
            Request::PreVote(request) => {
                Response::Vote(raft.pre_vote(request).await.map_err(stopped_error)?)
            }
            Request::Transfer(request) => {
                let response = raft.handle_transfer_leader(request).await;
                Response::Transfer(response.map_err(stopped_error)?)
            }
            Request::Snapshot(chunk) => self.receive_snapshot_chunk(from, chunk).await?,
            Request::Propose(command) => match propose(raft, command).await? {
                ProposeResult::Committed(outcome, index) => Response::Committed(outcome, index),
                ProposeResult::NotLeader(leader) => Response::NotLeader(leader),
            },
            Request::ReadIndex => read_index(raft).await?,
            Request::Change(change) => members::change(raft, change).await?,
        })
    }

    fn authorize(&self, from: NodeId, envelope: &Envelope) -> Result<()> {
        let node = self.node;
        if envelope.cluster != self.cluster.0 {
            let sender_cluster = ClusterId(envelope.cluster);
            return Err(Error::denied(format!(
                "cluster ID mismatch: node {from} belongs to cluster {sender_cluster}, but node {node} belongs to {}",
                self.cluster
            )));
        }
        if envelope.to != node {
            return Err(Error::denied(format!(
                "message for node {} was delivered to node {node}",
                envelope.to
            )));
        }
        match self.state_machine.is_removed(from) {
            true => Err(Error::denied(format!(
                "node {from} was removed from the cluster: it can join again as a new node"
            ))),
            false => Ok(()),
        }
    }

    async fn receive_snapshot_chunk(&self, from: NodeId, chunk: SnapshotChunk) -> Result<Response> {
        let mut incoming = self.incoming.lock().await;
        if chunk.number == 0 {
            *incoming = Some(IncomingSnapshot {
                from,
                transfer_id: chunk.transfer_id,
                next_chunk: 0,
                assembler: Assembler::new(self.limits),
            });
        }
        let expected = |transfer: &&mut IncomingSnapshot| {
            (transfer.from, transfer.transfer_id, transfer.next_chunk)
                == (from, chunk.transfer_id, chunk.number)
        };
        let Some(transfer) = incoming.as_mut().filter(expected) else {
            return Err(Error::conflict("another snapshot transfer is in progress"));
        };
        transfer.next_chunk += 1;
        let Some(image) = transfer.assembler.push(&chunk.bytes)? else {
            return Ok(Response::More);
        };
        *incoming = None;
        let snapshot = Snapshot {
            meta: chunk.meta,
            snapshot: image,
        };
        let installed = self.raft.install_full_snapshot(chunk.vote, snapshot).await;
        let SnapshotResponse { vote, .. } = installed.map_err(stopped_error)?;
        Ok(Response::Snapshot(SnapshotResponse::new(vote)))
    }
}
