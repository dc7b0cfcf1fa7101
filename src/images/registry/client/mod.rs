//! The registry client: the OCI distribution API over HTTP.
//!
//! contributing/dependencies.md explains why it is built on reqwest rather than oci-client.
//!
//! `session` is the entry point. It wraps requests to one repository with mirror fallback, authentication and
//! retries, and `documents`, `blobs`, `tags` and `upload` implement the API on top of it. `http` sends a
//! single request over a connection from `transport`. `redirects` decides which URLs may be requested, and
//! `auth` which hosts may receive credentials. The operator's settings are in `config` and `file`.

pub mod config;
pub mod file;
pub mod proxy;

pub mod address;
pub(crate) mod auth;
pub(crate) mod blobs;
pub(crate) mod challenge;
pub mod documents;
pub(crate) mod errors;
pub mod http;
pub mod realms;
pub(crate) mod redirects;
pub mod retry;
pub mod session;
pub(crate) mod tags;
pub(crate) mod tls;
pub(crate) mod token;
pub(crate) mod transport;
pub mod upload;
