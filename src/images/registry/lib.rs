//! OCI image formats and the registry client, shared by the CLI and the daemon.
//!
//! [`oci`] has manifests, configs and platforms, [`client`] implements the distribution API, and
//! [`credentials`] handles Docker's `config.json` and credential helpers. [`fetch`] and [`download`] get
//! other files over HTTP with the same proxies and certificates. Start reading at
//! [`client::session::Session`].

pub mod client;
pub mod credentials;
pub mod download;
pub mod fetch;
pub mod oci;
