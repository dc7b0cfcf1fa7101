//! A raft member's address and expected identity.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use orc_base::{Error, Result};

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
