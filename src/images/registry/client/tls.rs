//! TLS client settings for registries and downloads.

use std::path::PathBuf;

use orc_base::{Context as _, Result, fs};
use orc_tls::{Identity, Trust};
use rustls::ClientConfig;

use crate::client::config::ClientCertificate;

const MAX_PEM_BYTES: u64 = 4 << 20;

/// The trusted CAs and the client certificate of one connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tls {
    /// Accept any server certificate.
    pub(crate) insecure: bool,
    /// PEM files to trust in addition to the system's store.
    pub(crate) ca_files: Vec<PathBuf>,
    pub(crate) client: Option<ClientCertificate>,
}

impl Tls {
    /// Reads the certificate files and builds the rustls configuration.
    pub(crate) fn load(&self) -> Result<ClientConfig> {
        let trust = if self.insecure {
            Trust::Any
        } else {
            let mut roots = orc_tls::system_roots();
            for file in &self.ca_files {
                // As in Docker's `certs.d`, a file without certificates is not an error.
                let pem = fs::read_limited(file, MAX_PEM_BYTES)?;
                roots.extend(
                    orc_tls::certificates(&pem).context(|| format!("read {}", file.display()))?,
                );
            }
            Trust::Roots(roots)
        };
        let identity = self
            .client
            .as_ref()
            .map(|client| Identity::read(&client.certificate, &client.key));
        let mut config = orc_tls::client(trust, identity.transpose()?);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}
