//! The Kubernetes object model: the library below the API server.
//!
//! Start with [`Objects`], the trait that `orc-apiserver` implements on top of the store: versioned reads,
//! watches, writes with admission, patches and server-side apply. [`Object`] is an untyped object, and
//! [`kinds::KINDS`] lists every built-in [`ObjectKind`] with its defaulting and validation.
//!
//! This crate does not deal with HTTP serving, authentication, nodes or controller logic.

pub mod adapter;
pub mod annotation;
mod claim;
#[cfg(any(test, feature = "fake"))]
pub mod contract;
pub mod credentials;
pub mod custom;
pub mod field;
pub mod json;
pub mod kind;
pub mod kinds;
pub mod messages;
pub mod meta;
pub mod names;
pub mod node_keys;
pub mod object;
mod objects;
pub mod pki;
pub mod pod_rules;
mod quantity;
pub mod remote;
pub mod resources;
pub mod routes;
pub mod rules;
pub mod schema;
pub mod selector;
mod status;
mod stored;
pub mod streams;
pub mod swarm_keys;
pub mod usage;
pub mod user;
pub mod validation;
pub mod volume_keys;
pub mod withdrawal;

pub use claim::{AllocationRequest, Claim, Pool};
pub use kind::{Column, Format, ObjectKind, Subresource};
pub use object::{
    MAX_BYTES, MAX_DEPTH, Object, OwnerReference, depth, format_micro_time, format_time,
};
pub use objects::{
    DeleteOptions, Deleted, FieldValidation, List, ListOptions, Objects, Patch, Propagation, Scope,
    Target, TransactionError, VersionMatch, Watch, WatchEvent, WatchOptions, Write, WriteOptions,
    Written,
};
pub use quantity::Quantity;
pub use selector::{FieldSelector, LabelSelector};
pub use status::{Reason, Result, Status, success};
pub use validation::validate_offline;
