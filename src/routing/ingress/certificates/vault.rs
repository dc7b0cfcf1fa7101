//! Storage for keys and certificates.

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use orc_base::{Context as _, Error, Result};
use orc_identity::CertificateAuthority;
use sha2::{Digest as _, Sha256};

/// Backed by a directory on the host or by Secrets in the cluster. Entry names are DNS labels.
#[async_trait]
pub trait Vault: Send + Sync {
    /// `None` if the entry does not exist.
    async fn load(&self, name: &str) -> Result<Option<String>>;

    /// The entry is durable once this returns.
    async fn save(&self, name: &str, text: &str) -> Result<()>;

    /// The names that start with `prefix`.
    async fn list(&self, prefix: &str) -> Result<Vec<String>>;

    /// Removes an entry that `list` returned.
    async fn remove(&self, name: &str) -> Result<()>;

    /// Reads the user's file or Secret. Errors omit `source`, in case a key was pasted in its place.
    async fn credential(&self, source: &str) -> Result<String>;

    /// The CA of service identities, which is created on first use.
    async fn identity_ca(&self) -> Result<CertificateAuthority>;
}

/// Starts a `key-from` that names an entry of the vault itself: a key that came with a project.
pub(super) const ADOPTED_KEY: &str = "adopted-key-";

/// The content that a `key-from` refers to.
pub(super) async fn key_text(vault: &dyn Vault, source: &str) -> Result<String> {
    if source.starts_with(ADOPTED_KEY)
        && let Some(text) = vault.load(source).await?
    {
        return Ok(text);
    }
    vault.credential(source).await.context(|| "key-from")
}

/// Reads an HMAC key. DNS servers use standard Base64 and CAs the URL-safe variant, so both are accepted.
pub(crate) async fn mac_key(vault: &dyn Vault, source: &str) -> Result<Vec<u8>> {
    let text = key_text(vault, source).await?;
    let text = String::from_iter(orc_base::text::decode_lossy(text.as_bytes()).split_whitespace())
        .replace('-', "+")
        .replace('_', "/");
    let key = BASE64_STANDARD_NO_PAD
        .decode(text.trim_end_matches('='))
        .ok()
        .filter(|key| !key.is_empty());
    key.ok_or_else(|| Error::invalid("key-from: the content must be only the key, in Base64"))
}

/// The first 128 bits of the SHA-256 of `text`, in hex.
pub fn digest(text: &str) -> String {
    orc_base::id::hex(&Sha256::digest(text)[..16])
}
