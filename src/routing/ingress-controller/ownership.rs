//! Persists hostname ownership so that it survives a change of leader.

use orc_base::Result;
use orc_ingress::Vault as _;

use crate::hosts::OwnershipRecord;
use crate::secret_store::SecretStore;

const RECORD_NAME: &str = "hosts";

pub(super) struct Ownership {
    secrets: SecretStore,
    /// `None` until a leader that tracks ownership has processed the routes.
    pub(super) record: Option<OwnershipRecord>,
    is_saved: bool,
}

impl Ownership {
    pub(super) async fn load(secrets: SecretStore, is_new_cluster: bool) -> Result<Self> {
        let stored = secrets.load(RECORD_NAME).await?.map(|text| {
            serde_json::from_str(&text).unwrap_or_else(|error| {
                tracing::warn!(%error, "read the owners of host names; the oldest routes decide");
                OwnershipRecord::default()
            })
        });
        Ok(Self {
            secrets,
            is_saved: stored.is_some(),
            record: stored.or(is_new_cluster.then(OwnershipRecord::default)),
        })
    }

    /// A failure must not stop routing, so the next call retries the write.
    pub(super) async fn save(&mut self, record: OwnershipRecord) -> Result<()> {
        if !self.is_saved || self.record.as_ref() != Some(&record) {
            let text = serde_json::to_string(&record)?;
            (self.record, self.is_saved) = (Some(record), false);
            self.secrets.save(RECORD_NAME, &text).await?;
            self.is_saved = true;
        }
        Ok(())
    }
}
