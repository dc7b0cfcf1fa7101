//! What the raft log and snapshots store, in types of our own.
//!
//! postcard is positional, so the order of fields and variants here is the disk format. openraft's
//! types are converted field by field, and may change without changing it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::EntryPayload;
use orc_base::{Error, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::raft::types::{self, Address, Command};
use crate::transport::NodeId;

/// A value with a representation on disk.
pub(crate) trait Stored: Sized {
    type Record: Serialize + DeserializeOwned;

    fn to_record(&self) -> Self::Record;

    fn from_record(record: Self::Record) -> Result<Self>;
}

pub(crate) fn encode(value: &impl Stored) -> Bytes {
    let bytes = postcard::to_vec(&value.to_record());
    bytes.expect("serializing to memory cannot fail").into()
}

pub(crate) fn decode<T: Stored>(bytes: &Bytes) -> Result<T> {
    T::from_record(postcard::from_bytes(bytes).map_err(|error| {
        Error::unsupported(format!(
            "the cluster store was written by a newer version of orc: {error}"
        ))
    })?)
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogId {
    term: u64,
    index: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Vote {
    term: u64,
    voted_for: Option<NodeId>,
    committed: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Membership {
    /// Two sets during a joint consensus.
    voters: Vec<BTreeSet<NodeId>>,
    addresses: BTreeMap<NodeId, Address>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    id: LogId,
    payload: Payload,
}

#[derive(Serialize, Deserialize)]
enum Payload {
    Blank,
    Command(Command),
    Membership(Membership),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership_entry: Option<LogId>,
    pub(crate) membership: Membership,
    pub(crate) removed: BTreeSet<NodeId>,
}

impl<T: Stored> Stored for Option<T> {
    type Record = Option<T::Record>;

    fn to_record(&self) -> Self::Record {
        self.as_ref().map(T::to_record)
    }

    fn from_record(record: Self::Record) -> Result<Self> {
        record.map(T::from_record).transpose()
    }
}

impl Stored for types::LogId {
    type Record = LogId;

    fn to_record(&self) -> LogId {
        let (term, index) = (self.leader_id.term, self.index);
        LogId { term, index }
    }

    fn from_record(LogId { term, index }: LogId) -> Result<Self> {
        Ok(Self::new_term_index(term, index))
    }
}

impl Stored for types::Vote {
    type Record = Vote;

    fn to_record(&self) -> Vote {
        let Self {
            leader_id,
            committed,
        } = *self;
        Vote {
            term: leader_id.term,
            voted_for: Some(leader_id.voted_for),
            committed,
        }
    }

    fn from_record(
        Vote {
            term,
            voted_for,
            committed,
        }: Vote,
    ) -> Result<Self> {
        let voted_for = voted_for.ok_or_else(|| Error::invalid("the raft vote has no node ID"))?;
        let leader_id = Self::new(term, voted_for).leader_id;
        Ok(Self {
            leader_id,
            committed,
        })
    }
}

impl Stored for openraft::Membership<NodeId, Address> {
    type Record = Membership;

    fn to_record(&self) -> Membership {
        Membership {
            voters: self.get_joint_config().clone(),
            addresses: self.nodes().map(|(id, at)| (*id, at.clone())).collect(),
        }
    }

    fn from_record(Membership { voters, addresses }: Membership) -> Result<Self> {
        if voters.is_empty() {
            return Ok(Self::default());
        }
        Self::new(voters, addresses)
            .map_err(|error| Error::invalid(format!("invalid raft membership: {error}")))
    }
}

impl Stored for types::Entry {
    type Record = Entry;

    fn to_record(&self) -> Entry {
        let Self { log_id, payload } = self;
        let payload = match payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(command) => Payload::Command(command.clone()),
            EntryPayload::Membership(members) => Payload::Membership(members.to_record()),
        };
        let id = log_id.to_record();
        Entry { id, payload }
    }

    fn from_record(Entry { id, payload }: Entry) -> Result<Self> {
        let payload = match payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Command(command) => EntryPayload::Normal(command),
            Payload::Membership(members) => EntryPayload::Membership(Stored::from_record(members)?),
        };
        let log_id = Stored::from_record(id)?;
        Ok(Self { log_id, payload })
    }
}
