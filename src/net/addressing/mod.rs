//! MAC addresses, address pools and their allocation.

pub mod address;
pub(crate) mod host_subnets;
pub(crate) mod ipam;
pub mod pools;
