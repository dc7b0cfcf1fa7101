//! Fixtures for the end-to-end tests, which give each test an isolated host.
//!
//! [`lab::Lab`] is one host: a network namespace with its own data root, run root and cgroup parent, running
//! the real `orc` binary. [`leaks`] detects leftover resources, [`registry`] runs the real `docker-registry`,
//! and [`cluster`] creates multi-node clusters. Every fixture cleans up even if the test fails.

pub(crate) mod cluster;
pub(crate) mod disk;
pub(crate) mod lab;
pub(crate) mod leaks;
mod panics;
pub(crate) mod registry;
pub(crate) mod server;
mod timing;
