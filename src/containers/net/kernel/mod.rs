//! The kernel's interfaces: netlink, nftables, conntrack and network namespaces.

pub(crate) mod conntrack;
pub mod interfaces;
pub mod listeners;
pub(crate) mod netlink;
pub(crate) mod netns;
pub(crate) mod nft;
pub(crate) mod route;
pub(crate) mod watch;
