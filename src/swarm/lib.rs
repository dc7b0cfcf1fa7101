//! The conversion between Swarm services and Kubernetes objects. Nothing here performs I/O.
//!
//! [`lower`] makes the objects of a service and [`lift`] reads them back. Settings that a pod has no field for
//! go in one annotation ([`extras`]). `lower::export` makes the same pods for clusters that are not orc's.
//!
//! ```ignore
//! let me = identity::Identity::new(&spec, id::random())?;
//! let objects = lower::lower(&spec, &me, &known)?.objects;
//! ```

pub mod depends_on;
pub mod extras;
pub mod id;
pub mod identity;
pub mod keys;
pub mod lift;
pub mod lower;
pub mod names;
pub mod network;
pub mod node;
pub mod ownership;
pub mod references;
pub mod source;
