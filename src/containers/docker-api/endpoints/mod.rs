//! The routes below `/orc/` of the daemon's socket and of namespace sessions.
//!
//! Each is one row of `endpoints!`, which yields the client's method, the server's handler and its line in
//! `docs/reference/endpoints.md`. `macros.rs` has the syntax.

#[macro_use]
mod macros;

mod backups;
mod cluster;
mod host;
mod jobs;
mod monitoring;
mod projects;
mod sources;
mod volumes;

#[cfg(feature = "server")]
pub(crate) static TABLES: &[&[crate::server::route::Endpoint]] = &[
    backups::BACKUPS,
    cluster::MEMBERSHIP,
    cluster::PROJECTS,
    host::HOST,
    jobs::JOBS,
    monitoring::HEALTH,
    monitoring::TELEMETRY,
    projects::FILES,
    projects::INGRESS,
    projects::STAGING,
    projects::STORAGE,
    sources::SOURCES,
    volumes::CLUSTER_VOLUMES,
    volumes::SNAPSHOTS,
    volumes::VOLUME_DATA,
];
