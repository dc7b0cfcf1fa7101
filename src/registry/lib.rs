//! OCI images and registries, as both the client and the daemon need them.
//!
//! [`oci`] has manifests, configs and platforms, [`client`] the distribution API, and [`credentials`] Docker's
//! `config.json` and its helpers. [`fetch`] and [`download`] get other files over HTTP with the same proxies and
//! certificates.

pub mod client;
pub mod credentials;
pub mod download;
pub mod fetch;
pub mod oci;
