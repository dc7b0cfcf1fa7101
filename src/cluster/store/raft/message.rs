//! The wire format of messages between members.
//!
//! A message is a version byte followed by postcard, which is positional. New variants must therefore be
//! added at the end, and any other change to these types needs a new version.

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use orc_base::{Error, Kind, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::raft::types::{Command, Outcome, SnapshotMeta, Types, Vote};
use crate::transport::{MAX_MESSAGE_BYTES, NodeId};

const VERSION: u8 = 1;

/// A request and its intended recipient.
#[derive(Serialize, Deserialize)]
pub(crate) struct Envelope {
    /// The cluster that the sender belongs to.
    pub(crate) cluster: [u8; 16],
    /// The intended recipient. Needed because another member may have taken over the address.
    pub(crate) to: NodeId,
    pub(crate) request: Request,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Transfer(TransferLeaderRequest<Types>),
    Snapshot(SnapshotChunk),
    /// Asks the leader to commit a command.
    Propose(Command),
    /// Asks the leader for the log index that a linearizable read must wait for.
    ReadIndex,
    /// Asks the leader to change the membership.
    Change(MemberChange),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// Identifies the snapshot transfer.
    #[serde(rename = "sending")]
    pub(crate) transfer_id: u64,
    /// The chunk's sequence number within the transfer.
    pub(crate) number: u64,
    pub(crate) bytes: Bytes,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum MemberChange {
    /// Adds a non-voting member, or updates a member's address.
    AddLearner { node: NodeId, address: String },
    /// Makes a learner a voter once it has caught up.
    Promote(NodeId),
    /// Makes a voter a learner.
    Demote(NodeId),
    /// Removes a member permanently.
    Remove(NodeId),
    /// Makes this voter the leader.
    #[serde(rename = "Lead")]
    TransferLeadership(NodeId),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    Append(AppendEntriesResponse<Types>),
    Vote(VoteResponse<Types>),
    Transfer(TransferLeaderResponse<Types>),
    /// The snapshot chunk was accepted, and more are expected.
    More,
    Snapshot(SnapshotResponse<Types>),
    /// The outcome of a proposal, and its log index.
    #[serde(rename = "Decided")]
    Committed(Outcome, u64),
    Index(u64),
    Done,
    /// Nothing was done. Holds the leader's ID, if known.
    NotLeader(Option<NodeId>),
    Failed {
        kind: WireErrorKind,
        text: String,
    },
}

/// The wire representation of [`Kind`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum WireErrorKind {
    Invalid,
    Conflict,
    Denied,
    Unavailable,
    Timeout,
    NotFound,
    Unsupported,
    Internal,
}

impl Response {
    pub(crate) fn from_error(error: &Error) -> Self {
        let kind = match error.kind() {
            Kind::Invalid => WireErrorKind::Invalid,
            Kind::Conflict => WireErrorKind::Conflict,
            Kind::Denied => WireErrorKind::Denied,
            Kind::Unavailable => WireErrorKind::Unavailable,
            Kind::Timeout => WireErrorKind::Timeout,
            Kind::NotFound => WireErrorKind::NotFound,
            Kind::Unsupported => WireErrorKind::Unsupported,
            _ => WireErrorKind::Internal,
        };
        Self::Failed {
            kind,
            text: error.to_string(),
        }
    }
}

impl WireErrorKind {
    pub(crate) fn into_error(self, text: String) -> Error {
        let kind = match self {
            Self::Invalid => Kind::Invalid,
            Self::Conflict => Kind::Conflict,
            Self::Denied => Kind::Denied,
            Self::Unavailable => Kind::Unavailable,
            Self::Timeout => Kind::Timeout,
            Self::NotFound => Kind::NotFound,
            Self::Unsupported => Kind::Unsupported,
            Self::Internal => Kind::Internal,
        };
        Error::new(kind, text)
    }
}

pub(crate) fn encode(message: &impl Serialize) -> Result<Bytes> {
    let bytes = postcard::to_extend(message, vec![VERSION])
        .map_err(|error| Error::internal(format!("encode raft message: {error}")))?;
    if bytes.len() > MAX_MESSAGE_BYTES {
        return Err(too_large(bytes.len()));
    }
    Ok(bytes.into())
}

/// Decodes a message. Fails with `Unsupported` if an incompatible version of orc sent it.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    if bytes.len() > MAX_MESSAGE_BYTES {
        return Err(too_large(bytes.len()));
    }
    match bytes.split_first() {
        Some((&VERSION, rest)) => postcard::from_bytes(rest)
            .map_err(|error| Error::unsupported(format!("decode raft message: {error}"))),
        Some((version, _)) => Err(Error::unsupported(format!(
            "unsupported raft message version {version}: this orc supports version {VERSION}"
        ))),
        None => Err(Error::invalid("empty raft message")),
    }
}

fn too_large(length: usize) -> Error {
    Error::exhausted(format!(
        "raft message is {length} bytes: the limit is {MAX_MESSAGE_BYTES}"
    ))
}
