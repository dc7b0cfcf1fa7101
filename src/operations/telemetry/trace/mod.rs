//! Implements `orc network trace`. `probe` collects data on the source and destination nodes, and `diagnose`
//! interprets it.

mod diagnose;
mod probe;

pub use diagnose::diagnose;
pub use probe::{probe_listener, probe_source};
