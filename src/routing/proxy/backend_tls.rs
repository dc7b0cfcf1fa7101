//! TLS to the endpoints of an upstream.

use std::io;
use std::sync::Arc;

use orc_base::Result;
use orc_host::ingress::access::{BackendTls, KeyPair};
use orc_tls::{Identity, Trust};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::filters;
use crate::tls::parse_roots;

pub(crate) struct Connector {
    pub(crate) spec: BackendTls,
    name: Option<ServerName<'static>>,
    http1: TlsConnector,
    http2: TlsConnector,
}

impl Connector {
    pub(crate) fn new(spec: &BackendTls) -> Result<Self> {
        let roots = || {
            spec.ca
                .as_deref()
                .map_or_else(|| Ok(orc_tls::system_roots()), parse_roots)
        };
        let trust = if spec.insecure {
            Trust::Any
        } else if spec.names.is_empty() {
            Trust::Roots(roots()?)
        } else {
            Trust::Names(roots()?, spec.names.clone())
        };
        let identity = |pair: &KeyPair| {
            Identity::new(
                orc_tls::certificates(pair.chain.as_bytes())?,
                pair.key.as_bytes(),
            )
        };
        let mut config = orc_tls::client(trust, spec.identity.as_ref().map(identity).transpose()?);
        // A resumed session would outlive the short-lived certificate that it began with.
        config.resumption = rustls::client::Resumption::disabled();
        let connector = |protocol: &str| {
            let mut config = config.clone();
            config.alpn_protocols = vec![protocol.into()];
            TlsConnector::from(Arc::new(config))
        };
        let name =
            (!spec.server_name.is_empty()).then(|| ServerName::try_from(spec.server_name.clone()));
        Ok(Self {
            spec: spec.clone(),
            name: name
                .transpose()
                .map_err(|_| filters::invalid("server name", &spec.server_name))?,
            http1: connector("http/1.1"),
            http2: connector("h2"),
        })
    }

    /// A rejected certificate is reported as [`io::ErrorKind::InvalidData`].
    pub(crate) async fn connect(
        &self,
        stream: TcpStream,
        h2: bool,
    ) -> io::Result<TlsStream<TcpStream>> {
        let address = ServerName::from(stream.peer_addr()?.ip());
        let connector = if h2 { &self.http2 } else { &self.http1 };
        connector
            .connect(self.name.clone().unwrap_or(address), stream)
            .await
    }
}

/// Performs the handshake with which a request to an endpoint would begin.
pub async fn check_handshake(spec: &BackendTls, stream: TcpStream, h2: bool) -> Result<()> {
    Connector::new(spec)?.connect(stream, h2).await?;
    Ok(())
}
