//! Published ports.

pub(crate) mod node_ports;
pub(crate) mod port;
pub(crate) mod port_owner;
pub(crate) mod relay;
