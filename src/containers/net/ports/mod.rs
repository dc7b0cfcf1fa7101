//! Published ports: reserving them on the host, and relaying those that NAT cannot serve.

pub(crate) mod claims;
pub(crate) mod node_ports;
pub(crate) mod port;
pub(crate) mod port_owner;
pub(crate) mod relay;
