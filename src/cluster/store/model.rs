//! The request and response types of the store.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
pub use orc_base::revision::Revision;
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

const MAX_KEY_BYTES: usize = 1024;
/// Matches the request body limit of Kubernetes.
const MAX_VALUE_BYTES: usize = 3 << 20;
/// The maximum number of preconditions plus changes in a transaction.
const MAX_OPERATIONS: usize = 10_000;
/// The maximum total size of a transaction's keys and values.
const MAX_TRANSACTION_BYTES: usize = 16 << 20;

/// A key: 1 to 1024 bytes without control characters.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Key(Arc<str>);

impl Key {
    /// Validates `name`. Fails with `Invalid` if it is not a legal key.
    pub fn new(name: impl AsRef<str>) -> Result<Self> {
        let name = name.as_ref();
        if name.is_empty() || name.len() > MAX_KEY_BYTES {
            let length = name.len();
            return Err(Error::invalid(format!(
                "invalid key length {length}: must be 1 to {MAX_KEY_BYTES} bytes"
            )));
        }
        if name.chars().any(char::is_control) {
            return Err(Error::invalid(format!(
                "key {name:?} contains control characters"
            )));
        }
        Ok(Self(name.into()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for Key {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl TryFrom<String> for Key {
    type Error = Error;

    fn try_from(name: String) -> Result<Self> {
        Self::new(name)
    }
}

impl From<Key> for String {
    fn from(key: Key) -> Self {
        key.0.as_ref().to_owned()
    }
}

/// A key with its value and revisions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub key: Key,
    pub value: Bytes,
    /// The revision at which the key was created.
    pub created: Revision,
    /// The revision at which it was last modified.
    pub modified: Revision,
}

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Linearizable: sees every write acknowledged before the read began. Under
    /// [`share_read_index`](crate::share_read_index), that means before the request began.
    Latest,
    /// This member's current state, which may be stale.
    Local,
    /// This member's state, after waiting for it to reach the revision.
    AtLeast(Revision),
    /// The state at this revision, provided that it has not been compacted.
    Exactly(Revision),
}

/// The result of reading one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetResult {
    /// `None` if the key does not exist.
    pub entry: Option<Entry>,
    /// The store revision at which the read was served.
    pub revision: Revision,
}

/// Selects the keys to list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Range {
    pub prefix: String,
    /// Only keys greater than this.
    pub after: Option<Key>,
    /// The maximum number of entries, or 0 for no limit.
    pub limit: usize,
    /// Narrows the result through an index.
    pub hint: Option<IndexHint>,
}

/// A secondary index on a string member of compact JSON values. It is built in memory on first use.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Index {
    /// The key prefix of the indexed entries.
    pub prefix: String,
    /// The name of the JSON member.
    pub field: &'static str,
    /// Values are truncated to this many bytes.
    pub max_len: usize,
}

/// Lets a list or watch skip entries that are not indexed under `value`. Some of them may still be returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexHint {
    pub index: Index,
    /// Must not need escaping in JSON.
    pub value: String,
}

/// The result of listing a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// In key order.
    pub entries: Vec<Entry>,
    /// The store revision at which the read was served.
    pub revision: Revision,
    /// The number of entries in the range beyond the limit.
    pub remaining: usize,
}

/// A precondition of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// The key does not exist.
    Absent(Key),
    /// The key exists.
    Present(Key),
    /// The key was last changed at this revision.
    Unchanged(Key, Revision),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    Put(Key, Bytes),
    /// Deletes the key. If it does not exist, this is a no-op that consumes no revision.
    Remove(Key),
}

/// Changes that are applied atomically if all preconditions hold.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Transaction {
    /// Evaluated before any change is applied.
    #[serde(rename = "guards")]
    pub preconditions: Vec<Precondition>,
    /// Applied in order.
    pub changes: Vec<Change>,
}

impl Transaction {
    /// Fails with `Invalid` if the transaction is too large or changes a key twice.
    pub fn validate(&self) -> Result<()> {
        let operations = self.preconditions.len() + self.changes.len();
        if operations > MAX_OPERATIONS {
            return Err(Error::invalid(format!(
                "transaction has {operations} conditions and operations: the limit is {MAX_OPERATIONS}"
            )));
        }
        let mut keys = std::collections::HashSet::with_capacity(self.changes.len());
        let mut bytes = 0;
        for change in &self.changes {
            let (key, length) = match change {
                Change::Put(key, value) => (key, value.len()),
                Change::Remove(key) => (key, 0),
            };
            if length > MAX_VALUE_BYTES {
                return Err(Error::invalid(format!(
                    "value of {key} is {length} bytes: the limit is {MAX_VALUE_BYTES}"
                )));
            }
            if !keys.insert(key) {
                return Err(Error::invalid(format!(
                    "transaction modifies {key} more than once"
                )));
            }
            bytes += key.as_str().len() + length;
        }
        if bytes > MAX_TRANSACTION_BYTES {
            return Err(Error::invalid(format!(
                "transaction is {bytes} bytes: the limit is {MAX_TRANSACTION_BYTES}"
            )));
        }
        Ok(())
    }
}

/// The outcome of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitResult {
    /// All changes were applied.
    #[serde(rename = "Made")]
    Committed {
        /// The store revision after the last change.
        revision: Revision,
    },
    /// A precondition failed, and nothing was changed.
    #[serde(rename = "Refused")]
    Rejected {
        /// The index of the failed precondition.
        #[serde(rename = "guard")]
        precondition: usize,
        /// The current entry for the precondition's key.
        current: Option<Entry>,
    },
}

/// A committed change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A key was created or updated.
    Put {
        /// The new entry. Its `modified` is the revision of this change.
        entry: Entry,
        /// `None` if the key was created.
        previous: Option<Entry>,
    },
    /// A key was deleted.
    Removed {
        /// The revision of this change.
        revision: Revision,
        /// The deleted entry.
        previous: Entry,
    },
}

impl Event {
    pub fn revision(&self) -> Revision {
        match self {
            Self::Put { entry, .. } => entry.modified,
            Self::Removed { revision, .. } => *revision,
        }
    }

    pub fn key(&self) -> &Key {
        match self {
            Self::Put { entry, .. } => &entry.key,
            Self::Removed { previous, .. } => &previous.key,
        }
    }

    /// The entry before the change, if the key existed.
    pub fn previous(&self) -> Option<&Entry> {
        match self {
            Self::Put { previous, .. } => previous.as_ref(),
            Self::Removed { previous, .. } => Some(previous),
        }
    }
}

/// An item of a watch stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update {
    /// A change under the watched prefix.
    Event(Arc<Event>),
    /// All changes up to this revision have been delivered, so a watch can resume from it.
    Bookmark(Revision),
}
