//! `registry serve` and `registry tags`: serve the local images as a registry, and list the tags of a remote
//! repository.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use futures_util::StreamExt;
use orc_base::{Context, Error, Result, fs};
use orc_commands::exit::{OK, Outcome};
use orc_host::image::registry::{ServeEvent, ServeSpec, ServeTls};
use orc_terminal::{escape, out};

use crate::session::Session;

/// Maximum size of a certificate or key file.
const MAX_PEM_BYTES: u64 = 1 << 20;

/// Serve local images as a registry, or list remote tags
#[derive(Debug, Subcommand)]
pub(crate) enum Registry {
    /// Serve local images as a registry until interrupted
    Serve(Serve),
    /// List the tags of a repository in a registry
    Tags(Tags),
}

impl Registry {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Serve(command) => command.run(session).await,
            Self::Tags(command) => command.run(session).await,
        }
    }
}

/// Serve local images as a registry until interrupted
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// Listen address: PORT, HOST:PORT, or :PORT for all interfaces
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:5000", value_parser = parse_listen_address)]
    listen: SocketAddr,
    /// Accept pushes; images are stored as registry.orc.internal/NAME
    #[arg(long)]
    writable: bool,
    /// TLS server certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// TLS private key (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// CA certificate for verifying client certificates (PEM); required on non-loopback addresses
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    client_ca: Option<PathBuf>,
    /// Do not log requests
    #[arg(short, long)]
    quiet: bool,
}

impl Serve {
    /// Prints the listen address, and logs requests to stderr. The registry runs in the daemon, which alone
    /// may open the image store, and stops when this command disconnects.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let spec = ServeSpec {
            listen: self.listen,
            writable: self.writable,
            tls: self.tls()?,
        };
        let mut events = session.host().await?.serve_registry(&spec).await?;
        while let Some(event) = events.next().await {
            match event? {
                ServeEvent::Listening(address) => out::line(&address.to_string()),
                ServeEvent::Request { .. } if self.quiet => {}
                ServeEvent::Request {
                    peer,
                    method,
                    path,
                    status,
                } => out::note(&escape::line(&format!("{peer} {method} {path} {status}"))),
            }
        }
        Err(Error::unavailable("the registry stopped because the daemon exited").into())
    }

    /// Sends the file contents instead of the paths, because the daemon must not read files that a client
    /// names.
    fn tls(&self) -> Result<Option<ServeTls>> {
        let (Some(certificate), Some(key)) = (&self.tls_cert, &self.tls_key) else {
            return Ok(None);
        };
        Ok(Some(ServeTls {
            certificate: read_pem(certificate)?,
            key: read_pem(key)?,
            client_cas: self.client_ca.as_deref().map(read_pem).transpose()?,
        }))
    }
}

fn read_pem(path: &Path) -> Result<String> {
    let context = || format!("read {}", path.display());
    let bytes = fs::read_limited(path, MAX_PEM_BYTES).context(context)?;
    String::from_utf8(bytes)
        .map_err(|_| Error::invalid("not a text file: certificates and keys must be PEM-encoded"))
        .context(context)
}

/// Parses `5000`, `:5000`, `localhost:5000` or `IP:PORT`.
fn parse_listen_address(text: &str) -> std::result::Result<SocketAddr, String> {
    let port = |port: &str| {
        port.parse::<u16>()
            .map_err(|_| format!("invalid port in `{text}`: use 0 to 65535"))
    };
    match text.rsplit_once(':') {
        None => Ok((Ipv4Addr::LOCALHOST, port(text)?).into()),
        Some(("", rest)) => Ok((Ipv6Addr::UNSPECIFIED, port(rest)?).into()),
        Some(("localhost", rest)) => Ok((Ipv4Addr::LOCALHOST, port(rest)?).into()),
        Some(_) => text
            .parse()
            .map_err(|_| format!("invalid address `{text}`: use IP:PORT, such as 127.0.0.1:5000")),
    }
}

/// List the tags of a repository in a registry
#[derive(Debug, Args)]
pub(crate) struct Tags {
    /// Repository name
    #[arg(value_name = "NAME")]
    name: String,
}

impl Tags {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        for tag in host.list_tags(&self.name, None).await? {
            out::line(&tag);
        }
        Ok(OK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_listen_addresses() {
        for (text, expected) in [
            ("5000", "127.0.0.1:5000"),
            ("localhost:0", "127.0.0.1:0"),
            (":5000", "[::]:5000"),
            ("0.0.0.0:5000", "0.0.0.0:5000"),
            ("[::1]:5000", "[::1]:5000"),
        ] {
            assert_eq!(parse_listen_address(text).unwrap().to_string(), expected);
        }
        for bad in ["", ":", "x", "host.example:5000", "1.2.3.4", "70000", "::1"] {
            assert!(parse_listen_address(bad).is_err(), "{bad}");
        }
    }
}
