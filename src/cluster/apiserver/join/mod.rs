//! The protocol with which a node joins a cluster, renews its certificate and leaves. Each connection carries
//! one request and one response.
//!
//! [`ManagerClient`] and [`join()`] are the node's side, and [`JoinServer`] is the manager's. A joining node
//! has only a token, and trusts only the root CA whose digest is in the token. All other requests need a
//! client certificate. A joining manager asks to be added to raft in a separate request, once it is
//! listening. The listener accepts any certificate of the cluster, so that a node can learn here that it was
//! removed or that its role changed.

mod client;
mod server;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use orc_base::Result;
use orc_store::{NodeId, SecretKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::frame::Frame;
use crate::membership::Networks;
use orc_kube::Status;
use orc_kube::pki::join::{JoinCredentials, JoinRequest};

pub(crate) use client::exchange;
pub use client::{
    ManagerClient, join, join_raft, leave, locate, log_position, recovery_count, renew,
};
pub use server::{JoinServer, new_member_id};

/// The ALPN protocol name.
pub const PROTOCOL: &str = "orc-join/1";

const STATUS_OK: u64 = 0;
const STATUS_ERROR: u64 = 1;

/// A node's listen address. If `address` is `None`, the manager uses the connection's source address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenAddress {
    pub address: Option<IpAddr>,
    pub port: u16,
}

/// A manager's node name and address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manager {
    pub node: String,
    pub address: SocketAddr,
}

/// The response to a successful join or certificate renewal.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinResponse {
    /// The node's certificate and the trust roots.
    #[serde(rename = "answer")]
    pub grant: JoinCredentials,
    /// The node's advertised address.
    pub address: SocketAddr,
    /// The node's raft member ID, if it is a manager.
    pub member: Option<NodeId>,
    /// The ID of the managers' raft cluster. It changes when the cluster is recovered with a new store.
    pub store: String,
    /// The cluster's network configuration.
    pub networks: Networks,
    pub managers: Vec<Manager>,
    /// The cluster's unlock key. Sent only to managers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlock_key: Option<SecretKey>,
}

/// What a manager knows about itself and the others without a quorum.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Location {
    /// The responding manager.
    pub node: String,
    /// How many times the cluster has been recovered.
    pub recovery_count: u32,
    /// Where the managers may be. One can be listed twice.
    pub managers: Vec<Manager>,
}

#[derive(Serialize, Deserialize)]
enum Request {
    Join {
        request: JoinRequest,
        #[serde(rename = "place")]
        listen: ListenAddress,
        /// False for release 0.1.0, which supports neither WireGuard, autolock nor the virtual IP.
        #[serde(default)]
        wireguard: bool,
    },
    Renew {
        request: String,
        #[serde(rename = "place")]
        listen: ListenAddress,
    },
    #[serde(rename = "TakeSeat")]
    JoinRaft,
    Leave,
    #[serde(rename = "Extent")]
    LogPosition,
    #[serde(rename = "Beginnings")]
    RecoveryCount,
    Locate {
        /// Where the sender has found managers. Ignored unless it is one itself.
        found: Vec<Manager>,
    },
}

pub(crate) fn encode_response(result: Result<impl Serialize>) -> Frame {
    let (number, bytes) = match result.and_then(|value| Ok(serde_json::to_vec(&value)?)) {
        Ok(bytes) => (STATUS_OK, bytes),
        Err(error) => (
            STATUS_ERROR,
            Status::from(error).to_json().to_string().into(),
        ),
    };
    Frame {
        number,
        bytes: Bytes::from(bytes),
    }
}

fn decode_response<T: for<'de> Deserialize<'de>>(frame: &Frame) -> Result<T> {
    if frame.number == STATUS_ERROR {
        let status: Value = serde_json::from_slice(&frame.bytes)?;
        return Err(Status::from_json(&status, 500).into());
    }
    Ok(serde_json::from_slice(&frame.bytes)?)
}
