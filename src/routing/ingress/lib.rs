//! The control plane for HTTP routes, shared by a single host and a cluster's leader.
//!
//! Start with [`Builder`], which compiles route definitions into the proxy's route table. [`Issuer`] obtains
//! and renews certificates, [`CanaryAnalysis`] promotes or rejects canaries, and [`Activity`] detects idle
//! services. [`HostIngress`] is the controller that runs them for one host.

mod activity;
mod builder;
mod canary;
mod certificates;
mod config;
mod federation;
#[cfg(test)]
mod fixture;
mod local;
mod plain_http;
mod protection;
mod route_settings;

pub use orc_proxy::{check_ca, check_certificate, check_route};

pub use crate::activity::Activity;
pub use crate::builder::{Builder, CanaryGroup, Owner, Replicas, Services};
pub use crate::canary::CanaryAnalysis;
pub use crate::certificates::{
    CertificateStore, Issuer, Vault, digest, dns_names, report_certificates, use_proxy,
};
pub use crate::config::Config;
pub use crate::federation::FederationController;
pub use crate::local::{
    HostIngress, HostSystem, ListenerQuery, Redirect, hook_directory, host_vault,
};
pub use crate::plain_http::PlainHttp;
