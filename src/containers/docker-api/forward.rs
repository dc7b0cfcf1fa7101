//! Connections to a Compose project's ports through the API, for `orc compose forward`.
//!
//! A client names a port of the project, never an address: the daemon connects only to what it publishes itself,
//! or from inside one of the project's containers.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::container::sandbox::Connection;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWriteExt, copy, split};

/// The published ports of each service of a project.
pub type Ports = BTreeMap<String, Vec<PublishedPort>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublishedPort {
    /// The port on the server.
    pub published: u16,
    /// The container's port.
    pub target: u16,
    /// Whether it is a UDP port, which cannot be forwarded.
    pub udp: bool,
}

/// The destination of a forwarded connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Destination {
    /// A published port. After a redeploy, either the published or the target number is enough to find it.
    Port {
        /// The service's name in the project.
        service: String,
        port: PublishedPort,
    },
    /// Any TCP port inside a running replica.
    Service {
        /// The service's name in the project.
        service: String,
        port: u16,
    },
    /// The HTTP port of the proxy that serves routes.
    Http,
    /// The proxy's HTTPS port.
    Https,
}

/// Copies data in both directions until both reach EOF, and propagates each half-close.
///
/// Unlike `copy_bidirectional`, this delivers the response of a server that closes before it has read the
/// whole request.
pub async fn splice(client: impl Connection, server: impl Connection) -> Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);
    let send = async {
        let _ = copy(&mut from_client, &mut to_server).await;
        let _ = to_server.shutdown().await;
        Ok(())
    };
    let receive = async {
        copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::try_join!(send, receive)?;
    Ok(())
}
