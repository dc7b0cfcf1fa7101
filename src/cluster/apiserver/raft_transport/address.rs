//! A raft member's address and expected identity.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use orc_base::{Error, Result};
use parking_lot::Mutex;

/// Where managers were found, by node name. Recording a new address needs a quorum, so managers that moved
/// together first reach each other through these. A hint is tried beside the recorded address, and the
/// certificate identifies the member, so an outdated one does no harm.
#[derive(Debug, Clone, Default)]
pub struct AddressHints(Arc<Mutex<BTreeMap<String, SocketAddr>>>);

impl AddressHints {
    pub fn get(&self, node: &str) -> Option<SocketAddr> {
        self.0.lock().get(node).copied()
    }

    pub fn set(&self, node: &str, address: SocketAddr) {
        self.0.lock().insert(node.to_owned(), address);
    }
}

/// A member's address as the store records it: `node@address:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberAddress {
    /// The node name in the member's certificate.
    pub node: String,
    pub socket: SocketAddr,
}

impl fmt::Display for MemberAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.node, self.socket)
    }
}

impl FromStr for MemberAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let read = || {
            let (node, socket) = text.rsplit_once('@')?;
            Some(Self {
                node: node.to_owned(),
                socket: socket.parse().ok()?,
            })
        };
        read().ok_or_else(|| {
            Error::invalid(format!(
                "invalid member address {text:?}: expected node@address:port"
            ))
        })
    }
}
