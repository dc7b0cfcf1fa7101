//! The wire format of messages between members.
//!
//! A message is a version byte followed by postcard, which is positional. New variants must therefore be
//! added at the end, and any other change to these types needs a new version.

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use orc_base::{Error, Kind, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::raft::types::{Command, LogId, Outcome, SnapshotMeta, Types, Vote};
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
    /// In a leadership transfer, it ends with the old leader's vote. Releases up to 0.4.0 ignore that, and
    /// their own requests lack it and are refused, which leaves an ordinary election.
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
    Append(AppendResponse),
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

/// The wire representation of [`AppendResult`]. The log IDs that the leader knows are left out.
#[derive(Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// All entries of the request were accepted.
    Success,
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

/// The log IDs of a request to which an [`AppendResponse`] refers.
#[derive(Clone, Copy)]
pub(crate) struct AppendRange {
    previous: Option<LogId>,
    last: Option<LogId>,
}

impl AppendRange {
    pub(crate) fn of(request: &AppendEntriesRequest<Types>) -> Self {
        let previous = request.prev_log_id;
        let last = request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(previous);
        Self { previous, last }
    }

    pub(crate) fn response(self, result: &AppendResult<Types>) -> AppendResponse {
        match result {
            Ok(accepted) if *accepted == self.last => AppendResponse::Success,
            Ok(accepted) => AppendResponse::PartialSuccess(*accepted),
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(*vote),
        }
    }

    /// `None` for a conflict at the start of the log, which cannot be.
    pub(crate) fn result(self, response: &AppendResponse) -> Option<AppendResult<Types>> {
        Some(match response {
            AppendResponse::Success => Ok(self.last),
            AppendResponse::PartialSuccess(accepted) => Ok(*accepted),
            AppendResponse::Conflict => Err(AppendError::Conflict {
                log_id: self.previous?,
                hint: None,
            }),
            AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(*vote)),
        })
    }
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
    let mut bytes = vec![VERSION];
    postcard::to_extend(message, &mut bytes)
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
