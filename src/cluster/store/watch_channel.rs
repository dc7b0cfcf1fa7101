//! The watch channel that the store uses for change notifications: tokio's, or in tests one with a
//! deterministic wake-up order (`sim/watch_channel.rs`).

#[cfg(test)]
pub(crate) use crate::sim::watch_channel::{Receiver, Sender, channel};
#[cfg(not(test))]
pub(crate) use tokio::sync::watch::{Receiver, Sender, channel};
