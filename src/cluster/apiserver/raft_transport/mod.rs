//! The raft transport between store members, over mutual TLS.
//!
//! [`RaftClient`] is the client and [`RaftServer`] the server; both use the crate's `frame` format. A
//! response carries its request's number, so one connection multiplexes any number of requests in any order.
//! A [`MemberAddress`] holds a member's socket address and the node name that its certificate must have.
//!
//! The gate in the TLS configurations decides who may connect, and message contents are opaque here.

mod address;
mod client;
mod server;

#[cfg(test)]
mod tests;

pub use address::{AddressHints, MemberAddress};
pub use client::RaftClient;
pub use server::{RaftHandler, RaftServer};

/// The ALPN protocol name.
pub const PROTOCOL: &str = "orc-store/1";
