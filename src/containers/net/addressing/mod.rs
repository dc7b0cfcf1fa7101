//! IP address management (IPAM): MAC addresses, address pools, and allocation from them.

pub mod address;
pub(crate) mod host_subnets;
pub(crate) mod ipam;
pub mod pools;
