//! `orc source`: deployment from Git.

mod add;
pub(crate) mod checkout;
pub(crate) mod command;
mod files;
mod job;
