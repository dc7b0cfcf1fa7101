//! `orc source`: deployment from Git.

mod add;
pub(crate) mod command;
pub(crate) mod files;
mod job;
