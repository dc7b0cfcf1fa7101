//! Remote Compose files (`-f oci://…`, `include: - https://….git`).
//!
//! The loader calls `fetcher`, which downloads through `artifact` or `git` into `cache`. Before anything is
//! created from remote files, `consent` asks the user to confirm.

pub mod artifact;
pub mod cache;
pub mod consent;
pub mod endpoint;
pub mod fetcher;
pub(crate) mod git;
