//! `orc network trace`: `probe` collects facts on the nodes of both ends, and `judge` explains them.

mod judge;
mod probe;

pub use judge::judge;
pub use probe::{listener, source};
