//! `orc compose` and the shortcuts `orc up`, `orc down` and `orc plan`, with one module per family of
//! subcommands.

pub(crate) mod alpha;
pub(crate) mod bridge;
pub(crate) mod build;
mod cancel;
pub(crate) mod command;
pub(crate) mod config;
pub(crate) mod copy;
mod data;
pub(crate) mod down;
pub(crate) mod exec;
pub(crate) mod forward;
pub(crate) mod generate;
pub(crate) mod graph;
pub(crate) mod history;
pub(crate) mod lifecycle;
pub(crate) mod lint;
pub(crate) mod list;
pub(crate) mod logs;
mod outdated;
pub(crate) mod pause;
pub(crate) mod plan;
pub(crate) mod publish;
pub(crate) mod pull;
pub(crate) mod push;
pub(crate) mod rollback;
pub(crate) mod run;
pub(crate) mod settings;
pub(crate) mod status;
#[cfg(test)]
mod tests;
pub(crate) mod up;
pub(crate) mod watch;
