//! The type configuration for openraft.

use std::fmt;

use bytes::Bytes;
use openraft::alias;
use openraft::impls::leader_id_std::LeaderId;
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::model::{CommitResult, Revision, Transaction};
use crate::transport::NodeId;

#[cfg(test)]
use crate::sim::runtime::SeededRuntime as Runtime;
#[cfg(not(test))]
use openraft::impls::TokioRuntime as Runtime;

openraft::declare_raft_types!(
    /// Standard Raft: one leader per term, and log entries identified by term and index.
    pub(crate) Types:
        D = Command,
        R = Outcome,
        NodeId = NodeId,
        Node = Address,
        LeaderId = LeaderId<u64, NodeId>,
        AsyncRuntime = Runtime,
);

pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type Membership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;

/// A member's address, in the transport's format.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Address(pub(crate) String);

/// An operation on the state machine. The variant order is part of the disk and wire formats, so add new
/// variants at the end.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Proposal {
    /// [`crate::Store::commit`].
    Transaction(Transaction),
    /// [`crate::Store::compact`].
    Compact(Revision),
}

/// An encoded [`Proposal`]. It is encoded once, by the proposer, and then passed around as bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Command(pub(crate) Bytes);

/// Lets the proposer find out whether a command was committed: see `pending.rs`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tag {
    pub(crate) request: RequestId,
    /// The only term in which a leader may append it.
    pub(crate) term: u64,
}

pub(crate) type RequestId = [u8; 16];

impl Command {
    pub(crate) fn encode(proposal: &Proposal) -> Result<Self> {
        postcard::to_vec(proposal)
            .map(|bytes| Self(bytes.into()))
            .map_err(|error| Error::internal(format!("encode raft proposal: {error}")))
    }

    /// The same proposal followed by a tag. The entries that release 0.1.0 stored have none.
    pub(crate) fn tagged(&self, tag: Tag) -> Self {
        Self(
            [&self.0[..], &tag.request, &tag.term.to_le_bytes()]
                .concat()
                .into(),
        )
    }

    pub(crate) fn tag(&self) -> Option<Tag> {
        let (_, rest) = postcard::take_from_bytes::<Proposal>(&self.0).ok()?;
        let (request, term) = rest.split_first_chunk()?;
        Some(Tag {
            request: *request,
            term: u64::from_le_bytes(*term.first_chunk()?),
        })
    }

    /// Fails with `Unsupported` if a newer version of orc encoded it.
    pub(crate) fn decode(&self) -> Result<Proposal> {
        postcard::from_bytes(&self.0).map_err(|error| {
            Error::unsupported(format!(
                "this version of orc cannot decode the raft proposal: {error}"
            ))
        })
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// The result of applying a [`Proposal`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    #[serde(rename = "Verdict")]
    Transaction(CommitResult),
    /// The result of any entry other than a transaction.
    Done,
}
