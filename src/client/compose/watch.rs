//! Planning for `develop.watch`: which files are watched and which operations their changes trigger.
//!
//! There are two pure steps. [`rules::rules`] builds the rules from the project and warns about those that
//! have no effect. [`decide::plan_operations`] turns changed files into operations. Watching the file system, matching
//! ignore patterns and executing the operations are left to the caller (`orc_deploy::watch`).

pub mod decide;
pub mod rule;
pub mod rules;
