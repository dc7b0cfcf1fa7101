//! Installs orc on hosts over SSH, for `context install`, `node add` and `swarm upgrade`.
//!
//! No command keeps state: each step inspects the host first, so an interrupted command can be rerun.

mod add;
mod binary;
mod server;
mod target_host;
mod upgrade;

pub use add::{NewNode, add};
pub use binary::Binaries;
pub use server::install;
pub use upgrade::{Upgrade, upgrade};
