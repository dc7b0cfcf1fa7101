//! Tests with real packets in isolated network namespaces.
//!
//! Each test runs on a simulated host ([`harness::Lab`]): a thread in a new network namespace with its own
//! network layer. Containers are namespaces with a few sockets, and a neighbouring host sits behind a veth
//! pair. A failed test leaks nothing, because the namespaces are released with their threads and mounts.

mod changes;
mod contract;
mod dns_queries;
mod embedded_dns;
mod harness;
mod ipv6;
mod isolation;
mod lifecycle;
mod nft_text;
mod nodes;
mod ports;
mod underlay;
