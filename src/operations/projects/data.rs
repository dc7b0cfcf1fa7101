//! Where a project's data is, and the checks that keep its services with that data.

pub(crate) mod guard;
pub(crate) mod inventory;
pub(crate) mod journal;
pub(crate) mod outdated;
pub(crate) mod paths;

pub(crate) mod writers;
