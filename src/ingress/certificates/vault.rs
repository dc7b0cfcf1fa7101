//! Where keys and certificates are kept.

use async_trait::async_trait;
use orc_base::Result;
use orc_identity::Authority;
use sha2::{Digest as _, Sha256};

/// A directory of the host, or Secrets of the cluster. Names are DNS labels.
#[async_trait]
pub trait Vault: Send + Sync {
    /// `None` if it was never saved.
    async fn load(&self, name: &str) -> Result<Option<String>>;

    /// Durable when it returns.
    async fn save(&self, name: &str, text: &str) -> Result<()>;

    /// The names that start with `prefix`.
    async fn list(&self, prefix: &str) -> Result<Vec<String>>;

    /// Removes an entry that was listed.
    async fn remove(&self, name: &str) -> Result<()>;

    /// The CA of service identities, which is created on first use.
    async fn identity_authority(&self) -> Result<Authority>;
}

/// 32 hexadecimal digits that identify a text.
pub fn digest(text: &str) -> String {
    orc_base::id::hex(&Sha256::digest(text)[..16])
}
