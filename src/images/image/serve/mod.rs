//! The built-in registry: serves this host's images and, if allowed, accepts pushes.
//!
//! It implements the OCI distribution specification 1.1 so that one host can seed others. `server` accepts
//! connections, `route` parses request paths and `handler` serves each request. `names` maps repositories to
//! local images, `uploads` and `push` handle pushes, and `lease` protects their blobs from garbage collection
//! between requests.
//!
//! Pushed indexes and artifacts are stored and served, but not unpacked as images. There are no user
//! accounts: access is limited to clients with a certificate, or to the `local_users` of the daemon.

mod artifacts;
mod handler;
pub mod options;
pub mod server;

mod error;
mod lease;
mod local_users;
mod names;
mod page;
mod push;
mod range;
mod reply;
mod route;
mod uploads;
