//! Automatic certificates: from a local CA for `*.localhost`, and from ACME for other hosts.

mod account;
mod acme;
mod adopted;
pub(crate) mod dns;
pub(crate) mod handover;
mod identity;
mod issuer;
mod local_ca;
mod renewal;
mod rfc2136;
pub(crate) mod transport;
pub(crate) mod validity;
pub(crate) mod vault;

pub use crate::certificates::handover::CertificateStore;
pub use crate::certificates::issuer::Issuer;
pub use crate::certificates::renewal::dns_names;
pub use crate::certificates::transport::use_proxy;
pub use crate::certificates::validity::report_certificates;
pub use crate::certificates::vault::{Vault, digest};
