//! Keeps the only manager from serving old data when it returns.
//!
//! It has a quorum by itself, so its store cannot tell whether a worker has taken over meanwhile. But a worker
//! leaves the cluster before it does that, so one that still answers has not. Until then, the volumes that the two
//! share are held: no task starts on them here, and they do not fail over automatically.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::{Kind, Result};
use orc_reconcile::cache::Cache;
use orc_reconcile::volume::record::NodeStatus;
use tokio::sync::watch;

use crate::remote::{ClusterClient, RECORD_KINDS};
use crate::standby_record::{StandbyRecords, node_status, primary};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The reason, by volume.
pub(super) type Held = BTreeMap<String, String>;

/// Holding the volumes of `running` containers would protect nothing.
pub(super) fn mark(
    cache: &Cache,
    records: &mut StandbyRecords,
    manager: &str,
    running: &BTreeSet<String>,
) {
    for (name, record) in records {
        let mut nodes = BTreeSet::from_iter(record.copies.keys().cloned());
        nodes.extend(primary(cache, name).map(|copy| copy.node.to_owned()));
        if nodes.remove(manager) && !running.contains(name) {
            record.unconfirmed = nodes;
        }
    }
}

/// Removing a node is how the user says that it has not taken over.
pub(super) fn confirm(cache: &Cache, records: &mut StandbyRecords, answered: &[String]) -> Held {
    let mut held = Held::new();
    for (name, record) in records {
        record.unconfirmed.retain(|node| {
            !answered.contains(node) && node_status(cache, node) != NodeStatus::Removed
        });
        held.extend(record.doubt().map(|doubt| (name.clone(), doubt)));
    }
    held
}

async fn ask(cluster: &ClusterClient, node: String) -> Option<String> {
    let daemon = (cluster.connect)(&node);
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, daemon.info()).await;
    matches!(answer, Ok(Ok(_))).then_some(node)
}

/// Marks the records unless `running` has been taken, and asks their nodes once.
async fn round(
    cluster: &ClusterClient,
    manager: &str,
    running: &mut Option<BTreeSet<String>>,
) -> Result<Held> {
    let unmarked = running.as_ref();
    let nodes = cluster
        .transact_standbys(RECORD_KINDS, |cache, records, _| {
            if let Some(running) = unmarked {
                mark(cache, records, manager, running);
            }
            let nodes = records
                .values()
                .flat_map(|record| record.unconfirmed.clone());
            Ok((Vec::new(), BTreeSet::from_iter(nodes)))
        })
        .await?;
    *running = None;
    let answers = join_all(nodes.into_iter().map(|node| ask(cluster, node))).await;
    let answered = Vec::from_iter(answers.into_iter().flatten());
    cluster
        .transact_standbys(RECORD_KINDS, |cache, records, _| {
            Ok((Vec::new(), confirm(cache, records, &answered)))
        })
        .await
}

/// Returns once no volume is held.
pub(super) async fn run(
    cluster: &ClusterClient,
    manager: &str,
    running: BTreeSet<String>,
    held: &watch::Sender<Option<Held>>,
) {
    let mut running = Some(running);
    loop {
        let volumes = match round(cluster, manager, &mut running).await {
            Ok(volumes) => Some(volumes),
            Err(error) => {
                tracing::warn!(%error, "check whether a standby copy has taken over");
                // An unreadable record must not stop every task of the node.
                matches!(error.kind(), Kind::Invalid | Kind::Unsupported).then(Held::new)
            }
        };
        if let Some(volumes) = volumes {
            let is_done = volumes.is_empty();
            held.send_replace(Some(volumes));
            if is_done {
                return;
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
