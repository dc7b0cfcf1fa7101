//! Options of the built-in registry, their validation, and its TLS configuration.
//!
//! The registry has no user accounts. Without a server certificate and a client CA, it listens only on
//! loopback.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};

use orc_base::{Context, Error, Result};
use orc_host::image::registry::ServeTls;
use orc_notation::digest::Digest;

/// Returns a container that uses the image with the given ID, if any.
pub type InUse = Arc<dyn Fn(&Digest) -> Option<String> + Send + Sync>;

#[derive(Clone)]
pub struct ServeOptions {
    /// Port 0 selects a free port.
    pub listen: SocketAddr,
    /// Whether pushes are accepted and pushed images may be deleted.
    pub writable: bool,
    /// Certificates and keys as PEM text.
    pub tls: Option<ServeTls>,
    /// Without client certificates, only users with access to this socket are served, besides root and the daemon's own.
    pub api_socket: PathBuf,
    /// Called before an image is removed.
    pub in_use: InUse,
}

impl fmt::Debug for ServeOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServeOptions")
            .field("listen", &self.listen)
            .field("writable", &self.writable)
            .field("tls", &self.tls.is_some())
            .finish_non_exhaustive()
    }
}

impl ServeOptions {
    pub(crate) fn requires_certificates(&self) -> bool {
        let tls = self.tls.as_ref();
        tls.is_some_and(|tls| tls.client_cas.is_some())
    }

    /// Refuses to listen on a non-loopback address without client authentication.
    pub(crate) fn check(&self) -> Result<()> {
        if self.listen.ip().is_loopback() || self.requires_certificates() {
            return Ok(());
        }
        Err(Error::denied(format!(
            "refusing to listen on {}: the registry has no user authentication, so a non-loopback address requires `--tls-cert`, `--tls-key` and `--client-ca`",
            self.listen
        )))
    }
}

/// Builds the rustls server configuration.
pub(crate) fn server_config(tls: &ServeTls) -> Result<ServerConfig> {
    let provider = Arc::new(orc_tls::provider());
    let chain = certificates(&tls.certificate, "server certificate")?;
    let key = PrivateKeyDer::from_pem_slice(tls.key.as_bytes())
        .map_err(|_| Error::invalid("the server key is not a PEM private key"))?;
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::internal(error.to_string()))?;
    let builder = match &tls.client_cas {
        None => builder.with_no_client_auth(),
        Some(text) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates(text, "client CA")? {
                roots
                    .add(certificate)
                    .map_err(|error| Error::invalid(error.to_string()))
                    .context(|| "client CA")?;
            }
            let verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
            builder.with_client_cert_verifier(
                verifier
                    .map_err(|error| Error::invalid(error.to_string()))
                    .context(|| "client CA")?,
            )
        }
    };
    let mut config = builder
        .with_single_cert(chain, key)
        .map_err(|error| Error::invalid(error.to_string()))
        .context(|| "server certificate and key")?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

fn certificates(text: &str, description: &str) -> Result<Vec<CertificateDer<'static>>> {
    let all: std::result::Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        _ => Err(Error::invalid(format!(
            "{description}: no PEM certificates found"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(listen: &str, tls: Option<ServeTls>) -> ServeOptions {
        ServeOptions {
            listen: listen.parse().unwrap(),
            writable: false,
            tls,
            api_socket: PathBuf::new(),
            in_use: Arc::new(|_| None),
        }
    }

    #[test]
    fn non_loopback_requires_client_ca() {
        let tls = |authorities: Option<&str>| {
            Some(ServeTls {
                certificate: String::new(),
                key: String::new(),
                client_cas: authorities.map(str::to_owned),
            })
        };
        for (listen, tls, allowed) in [
            ("127.0.0.1:5000", None, true),
            ("127.9.9.9:5000", None, true),
            ("[::1]:5000", None, true),
            ("0.0.0.0:5000", None, false),
            ("[::]:5000", None, false),
            ("192.0.2.1:5000", None, false),
            ("[::ffff:127.0.0.1]:5000", None, false),
            ("192.0.2.1:5000", tls(None), false),
            ("192.0.2.1:5000", tls(Some("ca")), true),
            ("127.0.0.1:5000", tls(None), true),
        ] {
            let checked = options(listen, tls).check();
            assert_eq!(checked.is_ok(), allowed, "{listen}");
            if let Err(error) = checked {
                assert!(error.to_string().contains("--client-ca"), "{error}");
            }
        }
    }

    #[test]
    fn invalid_pem_error_names_the_input() {
        let texts = ServeTls {
            certificate: "nonsense".into(),
            key: "s3cr3t".into(),
            client_cas: None,
        };
        let error = server_config(&texts).unwrap_err().to_string();
        assert!(error.contains("server certificate"), "{error}");
        assert!(!error.contains("s3cr3t"));
    }
}
