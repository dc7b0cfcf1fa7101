//! TLS for HTTPS probes. As in the kubelet, the server's certificate is not verified: probes send nothing
//! secret.

use std::sync::{Arc, LazyLock};

use orc_base::{Context as _, Result};
use orc_host::container::sandbox::Connection;
use orc_tls::Trust;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

static CONNECTOR: LazyLock<TlsConnector> =
    LazyLock::new(|| Arc::new(orc_tls::client(Trust::Any, None)).into());

/// Performs the client handshake on an open connection.
pub(crate) async fn connect(connection: Box<dyn Connection>) -> Result<Box<dyn Connection>> {
    let name = ServerName::try_from("localhost").expect("localhost is a valid server name");
    let connected = CONNECTOR.connect(name, connection).await;
    let connected = connected.context(|| "perform the TLS handshake")?;
    Ok(Box::new(connected))
}
