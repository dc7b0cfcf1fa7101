//! Projects on a cluster: their services, images, volumes and routes.

pub(crate) mod anonymous;
pub(crate) mod check;
pub(crate) mod deployment;
pub(crate) mod images;
pub(crate) mod platforms;
pub(crate) mod prefetch;
pub(crate) mod release;
pub(crate) mod removal;
pub(crate) mod routes;
pub(crate) mod volumes;
