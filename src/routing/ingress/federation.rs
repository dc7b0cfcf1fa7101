//! A cluster's part in a federation: failover to the other members, and the group's DNS records.
//!
//! The members share only a key and a list of addresses. Each leader probes all addresses, and acts on what it
//! sees itself.

mod controller;
mod credentials;
mod hosts;
mod probe;
mod records;

pub use controller::FederationController;
