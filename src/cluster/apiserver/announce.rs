//! Pushes the list of managers to a worker, which cannot fetch it once every manager has changed its address.
//!
//! A manager that changed its address has a certificate that the worker does not know. This is therefore a
//! separate protocol, which accepts any manager certificate of the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Error, Result};
use rustls::ClientConfig;
use tokio::io::AsyncWriteExt as _;

use crate::frame;
use crate::join::{Manager, encode_response, exchange};
use crate::port::{Client, ConnectionHandler, Stop};
use orc_kube::pki::identity::{NodeIdentity, Role};

/// The ALPN name.
pub const PROTOCOL: &str = "orc-announce/1";
const TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the list of managers to a worker.
pub async fn send(
    tls: ClientConfig,
    worker: &NodeIdentity,
    address: SocketAddr,
    managers: &[Manager],
) -> Result<()> {
    let name = worker.tls_name()?;
    let sent =
        tokio::time::timeout(TIMEOUT, exchange(PROTOCOL, address, name, tls, &managers)).await;
    sent.map_err(|_| {
        Error::timeout(format!(
            "node {} did not respond within {TIMEOUT:?}",
            worker.node
        ))
    })?
}

/// The worker's handler, which passes the list to a callback.
pub struct Receiver<F>(pub F);

#[async_trait]
impl<F: Fn(Vec<Manager>) -> Result<()> + Send + Sync> ConnectionHandler for Receiver<F> {
    async fn serve_connection(&self, client: Client, _: Stop) -> Result<()> {
        let Client { mut stream, peer } = client;
        if peer
            .and_then(|peer| peer.node)
            .is_none_or(|node| node.role != Role::Manager)
        {
            return Err(Error::denied("only managers may announce the manager list"));
        }
        let message = tokio::time::timeout(TIMEOUT, frame::read(&mut stream)).await;
        let message = message
            .map_err(|_| Error::timeout("timed out waiting for the manager's announcement"))??;
        let received = self.0(serde_json::from_slice(&message.bytes)?);
        frame::write(&mut stream, &encode_response(received)).await?;
        Ok(stream.shutdown().await?)
    }
}
