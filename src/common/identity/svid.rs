//! A workload's key and certificate, and the files that deliver them.

use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::settings::Settings;

/// An ECDSA P-256 key pair in PEM. Each certificate gets a new one.
pub struct Key {
    pub public: String,
    /// PKCS #8.
    pub private: String,
}

impl Key {
    pub fn generate() -> Result<Self> {
        let key = rcgen::KeyPair::generate()
            .map_err(|error| Error::internal(format!("generate a key: {error}")))?;
        Ok(Self {
            public: key.public_key_pem(),
            private: key.serialize_pem(),
        })
    }
}

/// An issued X509-SVID, in PEM.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Svid {
    /// The workload's certificate.
    pub certificate: String,
    /// The roots with which the workload verifies its peers.
    pub bundle: String,
}

/// A file in a workload's directory.
pub struct File {
    /// As in a Kubernetes TLS Secret.
    pub name: &'static str,
    /// PEM.
    pub text: String,
    pub uid: u32,
    pub mode: u32,
}

impl Svid {
    /// The files, which must be replaced together.
    pub fn files(self, key: &Key, settings: &Settings) -> [File; 4] {
        [
            // Opening the key and certificate separately can straddle a renewal; a single file cannot.
            (
                "tls-combined.pem",
                format!("{}{}", key.private, self.certificate),
                settings.uid,
            ),
            ("tls.key", key.private.clone(), settings.uid),
            ("tls.crt", self.certificate, None),
            ("ca.crt", self.bundle, None),
        ]
        .map(|(name, text, owner)| File {
            name,
            text,
            uid: owner.unwrap_or(0),
            mode: if owner.is_some() { 0o400 } else { 0o444 },
        })
    }
}
