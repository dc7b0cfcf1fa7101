//! The recorded history of client operations.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash as _, Hasher as _};

use crate::model::{Entry, Key, Revision};

/// A value, which is written only once per run. `None` means that the key is absent.
pub(crate) type Value = Option<u64>;

/// The operations of all clients and their results.
#[derive(Debug, Default, Clone)]
pub(crate) struct History {
    pub(crate) operations: Vec<Operation>,
    /// Acknowledged changes, as revision, key and value.
    pub(crate) committed: Vec<(Revision, u64, Value)>,
    pub(crate) stats: Stats,
}

impl History {
    pub(crate) fn stats(&self) -> Stats {
        let mut hasher = DefaultHasher::new();
        format!("{:?}", self.operations).hash(&mut hasher);
        Stats {
            history_hash: hasher.finish(),
            ..self.stats.clone()
        }
    }
}

/// One operation of one client on one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Operation {
    pub(crate) key: u64,
    pub(crate) called: u64,
    /// The logical time of the response, or `None` if the outcome is unknown.
    pub(crate) returned: Option<u64>,
    pub(crate) action: Action,
}

/// An operation and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Read {
        observed: Value,
    },
    /// A put or delete. With `expected_value`, it is a compare-and-swap.
    Write {
        expected_value: Option<Value>,
        value: Value,
    },
    /// A compare-and-swap that failed because the key held `actual` instead of `expected`.
    Rejected {
        expected: Value,
        actual: Value,
    },
}

/// The statistics of one run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Stats {
    pub(crate) acknowledged: usize,
    pub(crate) unknown: usize,
    pub(crate) rejected: usize,
    pub(crate) reads: usize,
    pub(crate) events: usize,
    pub(crate) faults: usize,
    /// A hash of all operations, for checking determinism.
    pub(crate) history_hash: u64,
}

pub(crate) fn key_name(key: u64) -> Key {
    Key::new(format!("k/{key}")).expect("the key is valid")
}

pub(crate) fn value_of(entry: Option<&Entry>) -> Value {
    let text = std::str::from_utf8(&entry?.value).ok()?;
    text.parse().ok()
}
