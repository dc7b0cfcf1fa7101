//! Tests that run the controllers, the node agent and the Swarm API against the real API server, in one process.
//!
//! They are a crate of their own, so that the unit tests of those components do not compile the API server.

#![cfg(test)]

mod agent;
mod applied_revision;
mod controllers;
mod sim;
mod swarm;
mod workloads;
