//! Keeps the only manager from serving old data when it returns.
//!
//! It has a quorum by itself, so its store cannot tell whether a worker has taken over meanwhile. But a worker
//! leaves the cluster before it does that, so one that still answers has not. Until then, the volumes that the two
//! share are held: no task starts on them here, and they do not fail over automatically.
//!
//! Silence never stops a running task. Only the worker's own report does: see `takeover.rs` of `orc_membership`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::duty::Duty;
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::container::stop::StopOptions;
use orc_host::network::cluster::POD_UID;
use orc_kube::node_keys::TAKEN_OVER;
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

/// The volumes that a node reports to have taken over. It is believed only if it had their data.
pub(super) fn taken_over(cache: &Cache, records: &StandbyRecords) -> Held {
    let mut taken = Held::new();
    for (name, record) in records {
        // A node whose copy was replaced meanwhile still has to clean up.
        let replaced = record.cleanup.iter().map(|(node, _)| node);
        let copies = record.copies.keys().chain(replaced).map(String::as_str);
        for node in copies.chain(primary(cache, name).map(|copy| copy.node)) {
            if let Some(object) = cache.nodes.get("", node)
                && TAKEN_OVER.items(&**object).any(|volume| volume == name)
            {
                let reason = format!(
                    "there was a failover to node {node}, so the manager's tasks on this outdated data are stopped: run `orc swarm leave --force` here, or `orc node rm --force {node}` to serve it again"
                );
                taken.insert(name.clone(), reason);
            }
        }
    }
    taken
}

async fn read_taken_over(cluster: &ClusterClient) -> Result<Held> {
    let records = cluster.standby_records().await?;
    if records.is_empty() {
        return Ok(Held::new());
    }
    Ok(taken_over(&cluster.read(RECORD_KINDS).await?, &records))
}

async fn stop_tasks(host: &dyn Host, taken: &Held) -> Result<()> {
    if taken.is_empty() {
        return Ok(());
    }
    let filter = ContainerFilter {
        labels: vec![(POD_UID.to_owned(), None)],
        volumes: taken.keys().cloned().collect(),
        ..ContainerFilter::default()
    };
    let (containers, options) = (host.list_containers(&filter).await?, StopOptions::default());
    let stops = Vec::from_iter(
        containers
            .iter()
            .map(|container| host.stop_container(&container.id, &options)),
    );
    Error::all(join_all(stops).await.into_iter().filter_map(Result::err))
}

/// Runs until it is dropped.
pub(super) async fn run(
    cluster: &ClusterClient,
    manager: &str,
    host: &dyn Host,
    is_alone: &(dyn Fn() -> bool + Sync),
    mut running: Option<BTreeSet<String>>,
    held: &watch::Sender<Option<Held>>,
) {
    // `None` until the first round after a restart.
    let mut doubted = running.is_none().then(Held::new);
    let mut taken = Held::new();
    let mut duty = Duty::new("standby-fence", RETRY_INTERVAL).urgent();
    loop {
        duty.tick(async {
            let mut errors = Vec::new();
            if doubted.as_ref().is_none_or(|volumes| !volumes.is_empty()) {
                match round(cluster, manager, &mut running).await {
                    Ok(volumes) => doubted = Some(volumes),
                    Err(error) => {
                        // An unreadable record must not stop every task of the node.
                        if matches!(error.kind(), Kind::Invalid | Kind::Unsupported) {
                            tracing::warn!(%error, "ignoring an unreadable standby record");
                            doubted = Some(Held::new());
                        }
                        errors.push(error.within("check for a failover to a standby copy"));
                    }
                }
            }
            if is_alone() || !taken.is_empty() {
                match read_taken_over(cluster).await {
                    Ok(volumes) => taken = volumes,
                    // The leader's loop reads the same, and warns.
                    Err(error) => tracing::debug!(%error, "look for failover notices"),
                }
            }
            // Before the tasks stop, so that the agent does not restart them.
            if let Some(mut volumes) = doubted.clone() {
                volumes.extend(taken.clone());
                held.send_replace(Some(volumes));
            }
            if let Err(error) = stop_tasks(host, &taken).await {
                errors.push(error.within("stop the tasks whose volumes have failed over"));
            }
            Error::all(errors)
        })
        .await;
    }
}
