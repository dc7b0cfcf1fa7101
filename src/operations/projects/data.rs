//! Where a project's data is, and the checks that keep its services with that data.
//!
//! [`survey`] reads, `decide` finds what a change would do to the data, and [`policy`] says what follows.

mod decide;
pub(crate) mod docker;
pub(crate) mod inventory;
pub(crate) mod journal;
pub(crate) mod outdated;
pub(crate) mod paths;
pub(crate) mod policy;
pub(crate) mod survey;
pub(crate) mod writers;
