//! Confirms that no node sends to a terminating pod any more.
//!
//! The pod's node asks a manager (`withdrawal_client`), which asks all nodes (`collector`), which report what they have
//! applied (`responder`). Nothing is stored and any manager will do, so this needs no leader and no quorum.

mod collector;
mod responder;
#[cfg(test)]
mod tests;

pub(crate) use collector::Collector;
pub use responder::ProxyEndpoints;
pub(crate) use responder::Responder;
