//! Installs orc on hosts over SSH, for `node add` and `swarm upgrade`.
//!
//! Neither command keeps state: each step inspects the host first, so an interrupted command can be rerun.

mod add;
mod binary;
mod target_host;
mod upgrade;

pub use add::{NewNode, add};
pub use binary::Binaries;
pub use upgrade::{Upgrade, upgrade};
