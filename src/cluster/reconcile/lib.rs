//! What the controllers, the scheduler and the node agent share: reading API objects, and writing changes.
//!
//! An [`informer`] keeps a [`cache::Cache`] up to date. A pure function of that cache returns
//! [operations](operation), which [`mod@write`] turns into API requests. The other modules interpret the objects
//! that several components read, such as [`pods`] and [volumes](volume).

pub mod cache;
pub mod commit;
pub mod conditions;
pub mod events;
#[cfg(feature = "fake")]
#[expect(clippy::unwrap_used, reason = "only tests use it")]
pub mod fake;
pub mod heartbeat;
pub mod informer;
mod label_index;
pub mod names;
pub mod object;
pub mod operation;
pub mod pods;
pub mod predicates;
pub mod reference;
pub mod scales;
pub mod slots;
pub mod templates;
pub mod volume;
pub mod write;
