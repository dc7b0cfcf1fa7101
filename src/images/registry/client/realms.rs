//! Records the origin of each registry's token service (the `realm` of its Bearer challenge).
//!
//! Trust on first use: once an origin is recorded, a challenge that names another one gets no
//! credentials until the user logs in again. One file per registry.

use std::path::PathBuf;

use orc_base::fs::{self, Durability};
use orc_base::{Context, Kind, Result};

const MAX_RECORD_BYTES: u64 = 4 << 10;

/// The directory that holds the records. If `None`, no origin is trusted on first use.
#[derive(Debug, Clone, Default)]
pub struct Realms(pub Option<PathBuf>);

impl Realms {
    /// Returns whether `origin` is the recorded one, recording it on first use. Returns false if the record
    /// cannot be read or written.
    pub(crate) fn trust_on_first_use(&self, registry: &str, origin: &str) -> bool {
        let Some(directory) = &self.0 else {
            return false;
        };
        let file = directory.join(registry.to_ascii_lowercase());
        let trusted = match fs::read_json::<String>(&file, MAX_RECORD_BYTES) {
            Err(error) if error.kind() == Kind::NotFound => {
                self.record(registry, origin).map(|()| true)
            }
            recorded => recorded.map(|recorded| recorded == origin),
        };
        trusted.unwrap_or_else(|error| {
            tracing::warn!(%error, registry, "cannot use the token service record");
            false
        })
    }

    /// Replaces the record of `registry`, which must be a validated `host[:port]`.
    pub(crate) fn record(&self, registry: &str, origin: &str) -> Result<()> {
        let Some(directory) = &self.0 else {
            return Ok(());
        };
        let file = directory.join(registry.to_ascii_lowercase());
        fs::create_dir_all(directory, 0o700)
            .and_then(|()| fs::write_json(&file, &origin, Durability::Synced))
            .context(|| format!("record the token service of {registry}"))
    }
}
