//! The cluster's PKI: its certificate authority, node and user certificates, join tokens and mutual TLS.
//!
//! - [`identity`] defines the identities in certificates, and [`peer`] parses them.
//! - [`ca`] signs certificates; [`renewal`] and [`rotation`] decide when they and the root CA are
//!   replaced.
//! - [`token`] and [`join`] let a host without a certificate join the cluster.
//! - [`trust`] verifies peers, [`reloadable`] swaps certificates under open listeners, and [`tls`] builds the
//!   rustls configurations.
//!
//! Storage of keys and authorization of users are handled elsewhere.

pub mod ca;
pub mod identity;
pub mod join;
pub mod peer;
pub mod reloadable;
pub mod renewal;
pub mod rotation;
pub mod serial;
pub mod tls;
pub mod token;
pub mod trust;
pub mod workload;
