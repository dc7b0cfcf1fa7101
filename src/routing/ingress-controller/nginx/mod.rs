//! Support for ingress-nginx annotations. Performs no I/O.

mod access;
mod annotations;
mod canary;
mod routing;

pub(super) use access::{Protection, client_certificate};
pub(super) use annotations::{Annotations, is_known};
pub(super) use canary::Canary;
pub(super) use routing::{Routing, affinity, redirect};
