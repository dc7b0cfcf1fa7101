//! How API objects describe the volumes of a cluster.
//!
//! Nodes report their volumes ([`inventory`]). Each volume on each node is a PersistentVolume ([`record`]),
//! maintained by the volume controller independently of any service. A pod refers to a volume by name
//! ([`mounts`]) or through a PersistentVolumeClaim ([`claims`]).

pub mod claims;
pub mod csi;
pub mod inventory;
pub mod mounted;
pub mod mounts;
pub mod paths;
pub mod record;
pub mod restore;
pub mod service_claims;
