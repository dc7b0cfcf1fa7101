//! Reaches a daemon over TCP, with or without TLS. The daemon has only a Unix socket, so the peer is
//! a proxy in front of it.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Context, Error, Kind, Result};
use orc_docker_api::client::Dial;
use orc_host::container::sandbox::Connection;
use orc_terminal::out;
use orc_tls::{Identity, Trust};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const MAX_PEM_BYTES: u64 = 1 << 20;

/// Docker's client-side TLS settings.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// The only certificate authorities to trust. `None` uses the system's roots.
    pub ca: Option<PathBuf>,
    /// The client's certificate.
    pub cert: Option<PathBuf>,
    /// The client's private key.
    pub key: Option<PathBuf>,
    /// The user asked not to verify the server. It is verified anyway, with a warning.
    pub skip_verify: bool,
}

impl Tls {
    /// Uses whichever of `ca.pem`, `cert.pem` and `key.pem` exist in `directory`.
    pub fn in_directory(directory: &Path) -> Self {
        let existing = |name: &str| Some(directory.join(name)).filter(|path| path.exists());
        Self {
            ca: existing("ca.pem"),
            cert: existing("cert.pem"),
            key: existing("key.pem"),
            skip_verify: false,
        }
    }

    /// The configured files, each with its standard file name.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&'static str, &PathBuf)> {
        [
            ("ca.pem", &self.ca),
            ("cert.pem", &self.cert),
            ("key.pem", &self.key),
        ]
        .into_iter()
        .filter_map(|(name, path)| Some((name, path.as_ref()?)))
    }

    fn connector(&self) -> Result<TlsConnector> {
        if self.skip_verify {
            out::warning(
                "skipping TLS verification is not supported: the server's certificate is verified",
            );
        }
        let roots = match &self.ca {
            Some(file) => orc_tls::read_certificates(file)?,
            None => orc_tls::system_roots(),
        };
        let identity = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => Some(Identity::read(cert, key)?),
            (None, None) => None,
            _ => {
                return Err(Error::invalid(
                    "a TLS client certificate and its key must be given together",
                ));
            }
        };
        Ok(Arc::new(orc_tls::client(Trust::Roots(roots), identity)).into())
    }
}

pub(crate) struct Tcp {
    host: String,
    port: u16,
    tls: Option<TlsConnector>,
}

impl Tcp {
    pub(crate) fn new(host: String, port: Option<u16>, tls: Option<&Tls>) -> Result<Self> {
        Ok(Self {
            host,
            port: port.unwrap_or(if tls.is_some() { 2376 } else { 2375 }),
            tls: tls.map(Tls::connector).transpose()?,
        })
    }

    async fn connect(&self) -> Result<Box<dyn Connection>> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else {
            return Ok(Box::new(stream));
        };
        let name = ServerName::try_from(self.host.clone());
        let name = name.map_err(|_| Error::invalid("the host is not a valid TLS server name"))?;
        Ok(Box::new(tls.connect(name, stream).await?))
    }
}

#[async_trait]
impl Dial for Tcp {
    async fn dial(&self) -> Result<Box<dyn Connection>> {
        let connection = tokio::time::timeout(CONNECT_TIMEOUT, self.connect()).await;
        let timeout_message = || format!("no response within {}s", CONNECT_TIMEOUT.as_secs());
        connection
            .unwrap_or_else(|_| Err(Error::timeout(timeout_message())))
            .map_err(|error| error.with_kind(Kind::Unavailable))
            .context(|| format!("connect to {self}"))
    }

    fn is_remote(&self) -> bool {
        true
    }

    async fn forward(&self, address: SocketAddr) -> Result<SocketAddr> {
        let is_local =
            self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        if is_local || !address.ip().is_loopback() {
            return Ok(address);
        }
        Err(Error::unsupported(format!(
            "the Kubernetes API listens only on the remote host's {address}, which {self} cannot forward: use an ssh:// address, or run `orc swarm update --advertise-addr ADDRESS`"
        )))
    }
}

impl fmt::Display for Tcp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "tcp://[{}]:{}", self.host, self.port)
        } else {
            write!(f, "tcp://{}:{}", self.host, self.port)
        }
    }
}
