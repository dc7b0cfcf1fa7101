//! Tells the manager that a worker has left behind which volumes this host has taken over.
//!
//! A manager cannot tell a lost worker from one that has taken over. So the worker keeps its member record, and
//! annotates its Node with it once the manager is reachable. `fence.rs` of `orc_volumes` acts on that.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Clock, Error, Result, Time};
use orc_host::swarm::InitSpec;
use orc_kube::kinds::NODE;
use orc_kube::node_keys::TAKEN_OVER;
use orc_kube::pki::ca::DEFAULT_NODE_VALIDITY;
use orc_kube::remote::RemoteObjects;
use orc_kube::{Objects as _, Patch, Target, WriteOptions};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{Mutex, Notify};

use crate::adapters::api_endpoints;
use crate::record::{Identity, MemberRecord};

/// Relative to the data root.
pub(crate) const DIRECTORY: &str = "former-cluster";
const FILE: &str = "takeover.json";
const FORMAT: Format = Format {
    name: "takeover notice",
    version: 1,
};
const MAX_BYTES: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

#[derive(PartialEq, Serialize, Deserialize)]
struct Notice {
    left: Time,
    volumes: BTreeSet<String>,
    is_delivered: bool,
}

pub(crate) struct FormerCluster {
    directory: PathBuf,
    clock: Arc<dyn Clock>,
    /// Held while the files are changed.
    files: Mutex<()>,
    created: Notify,
}

impl FormerCluster {
    pub(crate) fn new(directory: PathBuf, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            directory,
            clock,
            files: Mutex::new(()),
            created: Notify::new(),
        })
    }

    fn read(&self) -> Result<Option<Notice>> {
        FORMAT.read(&self.directory.join(FILE), MAX_BYTES)
    }

    fn write(&self, notice: &Notice) -> Result<()> {
        FORMAT.write(&self.directory.join(FILE), notice, Durability::Synced)
    }

    fn identity(&self) -> Result<Arc<Identity>> {
        Identity::load(&self.directory, None, self.clock.clone())?
            .ok_or_else(|| Error::not_found("the member record of the former cluster is missing"))
    }

    /// Replaces what an earlier takeover has left.
    pub(crate) async fn keep(&self, record: MemberRecord) -> Result<()> {
        let _guard = self.files.lock().await;
        fs::remove_dir_all(&self.directory)?;
        Identity::create(&self.directory, record, self.clock.clone())?;
        self.write(&Notice {
            left: self.clock.now(),
            volumes: BTreeSet::new(),
            is_delivered: true,
        })?;
        self.created.notify_one();
        Ok(())
    }

    pub(crate) fn has_kept(&self, identity: &Identity) -> bool {
        self.identity()
            .is_ok_and(|kept| kept.record().key == identity.record().key)
    }

    /// Returns the former name and addresses, if a record was kept.
    pub(crate) async fn report(&self, volumes: &[String]) -> Result<Option<InitSpec>> {
        let _guard = self.files.lock().await;
        let Some(mut notice) = self.read()? else {
            return Ok(None);
        };
        notice.volumes.extend(volumes.iter().cloned());
        notice.is_delivered &= volumes.is_empty();
        self.write(&notice)?;
        let record = self.identity()?.record();
        Ok(Some(InitSpec {
            name: Some(record.node),
            listen: Some(record.listen),
            advertise: Some(record.join_response.address),
            ..InitSpec::default()
        }))
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let report = || async {
            let notice = self.read()?;
            let Some(notice) = notice else {
                self.created.notified().await;
                return Ok(());
            };
            // Failing is normal: the manager is probably gone for good.
            if let Err(error) = self.advance(notice).await {
                tracing::debug!(%error, "report the failover to the former manager");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            Ok(())
        };
        let mut duty = Duty::new("takeover-notice", RETRY_INTERVAL);
        loop {
            duty.attempt(report()).await;
        }
    }

    /// The record outlasts a delivery, because other projects may follow.
    async fn advance(&self, notice: Notice) -> Result<()> {
        let is_expired = self.clock.now().since(notice.left) > DEFAULT_NODE_VALIDITY;
        if !is_expired {
            if notice.is_delivered {
                return Ok(());
            }
            tokio::time::timeout(TIMEOUT, self.send(&notice))
                .await
                .map_err(|_| Error::timeout(format!("no response within {TIMEOUT:?}")))??;
        }
        let _guard = self.files.lock().await;
        if self.read()?.as_ref() != Some(&notice) {
            Ok(())
        } else if is_expired {
            fs::remove_dir_all(&self.directory)
        } else {
            self.write(&Notice {
                is_delivered: true,
                ..notice
            })
        }
    }

    async fn send(&self, notice: &Notice) -> Result<()> {
        let identity = self.identity()?;
        let api = RemoteObjects::new(api_endpoints(&identity)?, identity.client_tls()?);
        let volumes = TAKEN_OVER.encode(&Vec::from_iter(notice.volumes.iter().cloned()));
        let patch = json!({ "metadata": { "annotations": { TAKEN_OVER: volumes } } });
        let node = identity.record().node;
        let (target, options) = (Target::new(&NODE, "", &node), WriteOptions::by("orc-node"));
        api.patch(&target, &Patch::Merge(patch), &options).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn stored_notice_round_trips() {
        crate::fixtures::assert_round_trip::<super::Notice>("../optional-members/takeover.json");
    }
}
