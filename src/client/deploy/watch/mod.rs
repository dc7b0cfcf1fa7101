//! Implements `develop.watch`: detects file changes, and syncs, restarts or rebuilds services.
//!
//! `patterns` decides which files a rule matches. `tree` keeps a snapshot of those files and diffs it.
//! `notify` receives kernel events and triggers rescans. `runner` executes the actions that
//! `orc_compose::watch` decides on, through a `backend`: the `host` or the `cluster`. `reload` applies edits of the
//! project's definition.

pub mod backend;
pub mod cluster;
pub mod host;
pub(crate) mod notify;
pub(crate) mod patterns;
pub mod reload;
pub mod runner;
pub(crate) mod send;
pub mod switch;
pub(crate) mod tree;
