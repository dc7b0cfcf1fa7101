//! The transport between store members.
//!
//! An implementation must encrypt the traffic, authenticate both sides, and pass each incoming message to
//! `RaftStore::receive` with the authenticated sender. Messages are delivered whole and are at most
//! [`MAX_MESSAGE_BYTES`] long. Large snapshots are split into many messages.

use async_trait::async_trait;
use bytes::Bytes;
use orc_base::Result;

/// A member's raft ID. It is never reused for another host.
pub type NodeId = u64;

/// The size limit of a request or response.
pub const MAX_MESSAGE_BYTES: usize = 40 << 20;

/// The ID and address of a member.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    pub node: NodeId,
    /// In a format that the transport defines.
    pub address: String,
}

/// Sends messages to other members.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Sends a message and waits for the response. Must fail with `Unavailable` only if the message was
    /// certainly not delivered, with `Timeout` if that is unknown, and with `Denied` if the peer rejects this
    /// member. Callers time out by dropping the future.
    async fn call(&self, to: &Peer, message: Bytes) -> Result<Bytes>;
}
