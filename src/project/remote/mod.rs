//! Compose files that are elsewhere (`-f oci://…`, `include: - https://….git`): `fetcher` is whom the
//! loader asks, `artifact` and `git` are the two ways, `cache` is where copies are kept, and `consent`
//! asks before anything is made of them.

pub mod artifact;
pub mod cache;
pub mod consent;
pub mod endpoint;
pub mod fetcher;
pub(crate) mod git;
