//! Integration tests with the real kubectl and Python client. Each server listens on loopback in its own
//! network namespace and uses an in-memory store.

#![expect(clippy::unwrap_used, reason = "tests may panic")]

mod apply;
mod auth;
mod behaviours;
mod cluster;
mod http;
mod kubectl;
mod python;
mod reference;
mod remote;
mod streams;
