//! A workload's key and certificate, and the files in which it gets them.

use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::settings::Settings;

/// An ECDSA P-256 key in PEM. Each certificate has a new one.
pub struct Key {
    /// What the CA signs.
    pub public: String,
    /// PKCS #8.
    pub private: String,
}

impl Key {
    /// A random one.
    pub fn generate() -> Result<Self> {
        let key = rcgen::KeyPair::generate()
            .map_err(|error| Error::internal(format!("generate a key: {error}")))?;
        Ok(Self {
            public: key.public_key_pem(),
            private: key.serialize_pem(),
        })
    }
}

/// What the CA returns, in PEM.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Svid {
    /// The workload's.
    pub certificate: String,
    /// The roots with which it verifies its peers.
    pub bundle: String,
}

/// A file in a workload's directory.
pub struct File {
    /// As in a Kubernetes TLS Secret.
    pub name: &'static str,
    /// PEM.
    pub text: String,
    /// Its owner.
    pub uid: u32,
    /// Its permissions.
    pub mode: u32,
}

impl Svid {
    /// The files, which must be replaced together.
    pub fn files(self, key: &Key, settings: &Settings) -> [File; 4] {
        [
            // Two opens can fall on both sides of a renewal; one cannot.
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
