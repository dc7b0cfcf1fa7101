//! Converts between Swarm services and Kubernetes objects. Nothing here performs I/O.
//!
//! Start with [`lower`], which builds the objects of a service, and [`lift`], which reads them back. Settings
//! that a pod has no field for are stored in one annotation ([`extras`]). `lower::export` builds the same
//! pods for other Kubernetes clusters.
//!
//! ```ignore
//! let identity = identity::Identity::new(&spec, id::random())?;
//! let objects = lower::lower(&spec, &identity, &known)?.objects;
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
pub mod node_labels;
pub mod ownership;
pub mod references;
pub mod registry;
pub mod restarts;
pub mod route_digest;
pub mod served_routes;
pub mod source;
