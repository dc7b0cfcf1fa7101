//! The TLS client configuration for every server outside the cluster's own PKI: registries, log
//! collectors, webhooks, identity providers, ACME servers and the backends of routes.
//!
//! ```no_run
//! use orc_tls::{Identity, Trust};
//!
//! let roots = [orc_tls::system_roots(), orc_tls::read_certificates("ca.pem".as_ref())?].concat();
//! let identity = Identity::read("cert.pem".as_ref(), "key.pem".as_ref())?;
//! let config = orc_tls::client(Trust::Roots(roots), Some(identity));
//! # Ok::<(), orc_base::Error>(())
//! ```

mod config;
pub mod http;
mod pem;
mod verifier;

pub use config::{client, provider, system_roots};
pub use pem::{Certificates, Identity, certificates, read_certificates, server_key};
pub use verifier::Trust;
