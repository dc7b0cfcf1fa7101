//! TLS for HTTPS probes. As in the kubelet, the server's certificate is not verified: probes send nothing
//! secret.

use std::sync::{Arc, LazyLock};

use orc_base::{Context as _, Error, Result};
use orc_host::container::sandbox::Connection;
use orc_tls::Trust;
use rustls::InvalidMessage;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

static CONNECTOR: LazyLock<TlsConnector> =
    LazyLock::new(|| Arc::new(orc_tls::client(Trust::Any, None)).into());

/// Performs the client handshake on an open connection. `Unsupported` if the server does not speak TLS.
pub(crate) async fn connect(
    connection: Box<dyn Connection>,
    host: &str,
) -> Result<Box<dyn Connection>> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|_| Error::invalid(format!("invalid host {host:?}")))?;
    let is_plain_text = |error: &std::io::Error| {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        cause == Some(&rustls::Error::from(InvalidMessage::InvalidContentType))
    };
    match CONNECTOR.connect(name, connection).await {
        Ok(connected) => Ok(Box::new(connected)),
        Err(error) if is_plain_text(&error) => Err(Error::unsupported(
            "server gave HTTP response to HTTPS client",
        )),
        Err(error) => Err(error).context(|| "perform the TLS handshake"),
    }
}
