//! Containers: their state machine (`lifecycle`), and one module for each operation on it.

pub(crate) mod actions;
pub(crate) mod archive;
pub(crate) mod cell;
pub(crate) mod commit;
pub(crate) mod create;
pub(crate) mod health;
pub(crate) mod inspect;
pub(crate) mod lifecycle;
pub(crate) mod names;
pub(crate) mod probe;
pub(crate) mod ps;
pub(crate) mod readings;
pub(crate) mod registry;
pub(crate) mod remove;
pub(crate) mod resource_events;
pub(crate) mod restart;
pub(crate) mod restart_marker;
pub(crate) mod shutdown;
pub(crate) mod start;
pub(crate) mod stats;
pub(crate) mod stop;
pub(crate) mod supervise;
pub(crate) mod top;
