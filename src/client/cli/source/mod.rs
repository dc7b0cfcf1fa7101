//! `orc source`: deployment from Git.

mod add;
pub(crate) mod command;
mod job;
