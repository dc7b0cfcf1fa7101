//! Gives a manager's volume commands access to the cluster's objects and to the nodes' daemons.

use std::sync::Arc;
use std::time::Duration;

use orc_base::{Clock, Error, Kind, Result, Time};
use orc_host::volume::snapshot::NodeDaemon;
use orc_kube::kinds::{
    DAEMON_SET, DEPLOYMENT, JOB, NAMESPACE, NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD,
    REPLICA_SET, STORAGE_CLASS,
};
use orc_kube::{ObjectKind, Objects};
use orc_reconcile::cache::Cache;
use orc_reconcile::commit::commit;
use orc_reconcile::informer;
use orc_reconcile::operation::Action;
use orc_reconcile::volume::inventory::ANNOTATION;
use orc_reconcile::volume::record::VolumeRecord;
use tokio::time::Instant;

/// The kinds needed to read volume records.
pub(super) const RECORD_KINDS: &[&ObjectKind] = &[&NODE, &PERSISTENT_VOLUME];
/// The kinds needed to tell which pods use a volume, but not how they share it.
pub(super) const USER_KINDS: &[&ObjectKind] =
    &[&NODE, &PERSISTENT_VOLUME, &PERSISTENT_VOLUME_CLAIM, &POD];
/// The kinds needed to place the volumes of a service spec. Pods tell whether a paused node still serves one.
pub(super) const PLACEMENT_KINDS: &[&ObjectKind] = &[
    &POD,
    &NODE,
    &PERSISTENT_VOLUME,
    &PERSISTENT_VOLUME_CLAIM,
    &STORAGE_CLASS,
];
/// The kinds needed to read volume records, tasks and their services.
pub(super) const TASK_KINDS: &[&ObjectKind] = &[
    &NODE,
    &PERSISTENT_VOLUME,
    &PERSISTENT_VOLUME_CLAIM,
    &POD,
    &REPLICA_SET,
    &DEPLOYMENT,
    &DAEMON_SET,
    &JOB,
    &NAMESPACE,
    &STORAGE_CLASS,
];

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many times a change is planned and committed on conflicts.
pub(super) const MAX_ATTEMPTS: usize = 20;
/// How long a node may take to report that a volume was created or removed.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long tasks may take to stop.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns a client for the daemon of the named node. It connects lazily.
pub type Connect = Arc<dyn Fn(&str) -> Arc<dyn NodeDaemon> + Send + Sync>;

#[derive(Clone)]
pub(super) struct ClusterClient {
    pub(super) objects: Arc<dyn Objects>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) connect: Connect,
}

impl ClusterClient {
    pub(super) async fn read(&self, kinds: &[&'static ObjectKind]) -> Result<Cache> {
        informer::read(&*self.objects, kinds).await
    }

    /// Plans writes and commits them in one transaction, retrying on conflicts.
    pub(super) async fn transact<T>(
        &self,
        kinds: &[&'static ObjectKind],
        plan: impl Fn(&Cache, Time) -> Result<(Vec<Action>, T)> + Send + Sync,
    ) -> Result<T> {
        let mut attempts = 1..MAX_ATTEMPTS;
        loop {
            let (actions, result) = plan(&self.read(kinds).await?, self.clock.now())?;
            if self.try_commit(&actions, &mut attempts).await? {
                return Ok(result);
            }
        }
    }

    /// Returns `false` after a conflict, as long as `attempts` remain.
    pub(super) async fn try_commit(
        &self,
        actions: &[Action],
        attempts: &mut std::ops::Range<usize>,
    ) -> Result<bool> {
        if actions.is_empty() {
            return Ok(true);
        }
        match commit(&*self.objects, actions).await {
            Err(error)
                if matches!(error.kind(), Kind::Conflict | Kind::NotFound)
                    && attempts.next().is_some() =>
            {
                Ok(false)
            }
            committed => committed.map(|_| true),
        }
    }

    /// Polls until `is_done`. `description` completes the message "timed out waiting for".
    pub(super) async fn wait(
        &self,
        kinds: &[&'static ObjectKind],
        timeout: Duration,
        description: &str,
        is_done: impl Fn(&Cache) -> Result<bool> + Send + Sync,
    ) -> Result<()> {
        let deadline = Instant::now() + timeout;
        while !is_done(&self.read(kinds).await?)? {
            if Instant::now() >= deadline {
                return Err(Error::timeout(format!(
                    "timed out after {timeout:?} waiting for {description}"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Removes a node's copy of a volume, and then its record.
    pub(super) async fn remove_copy(&self, volume: &str, node: &str) -> Result<()> {
        (self.connect)(node).remove_volume(volume, true).await?;
        // Wait for a new report, or the controller would adopt the volume again from the stale one.
        let is_reported = |cache: &Cache| {
            let inventory = cache
                .nodes
                .get("", node)
                .map_or(Ok(None), |node| ANNOTATION.get(&**node));
            inventory.map(|report| report.is_some_and(|report| report.volumes.contains_key(volume)))
        };
        let description = "the node to report the removal";
        self.wait(RECORD_KINDS, REPORT_TIMEOUT, description, |cache| {
            Ok(!is_reported(cache)?)
        })
        .await?;
        self.transact(RECORD_KINDS, |cache, _| {
            Ok((
                Vec::from_iter(VolumeRecord::find(cache, volume, node).map(VolumeRecord::delete)),
                (),
            ))
        })
        .await
    }
}
