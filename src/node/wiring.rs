//! The network of this node: what the cluster's objects say, made so on the machine.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use orc_base::clock::SystemClock;
use orc_base::{Clock as _, Result};
use orc_cluster::network::{Networks, NodeAddressing};
use orc_engine::Engine;
use orc_kube::Objects;

/// A pause after a failure.
const AGAIN: Duration = Duration::from_millis(200);
/// Between two tries for a port that is taken.
const TAKEN: Duration = Duration::from_secs(3);

/// Follows the cluster for good. What was made stays while nobody can be asked.
pub(crate) async fn wire(engine: Arc<Engine>, objects: Arc<dyn Objects>, place: NodeAddressing) {
    let mut logged = String::new();
    while let Err(error) = follow(&engine, &objects, &place, &mut logged).await {
        tracing::debug!(%error, "sync the cluster network");
        tokio::time::sleep(AGAIN).await;
    }
}

/// `logged` is the last failure to apply a network, which is logged only once.
async fn follow(
    engine: &Engine,
    objects: &Arc<dyn Objects>,
    place: &NodeAddressing,
    logged: &mut String,
) -> Result<()> {
    let mut networks = Networks::open(objects.clone(), place.clone()).await?;
    let mut told = BTreeSet::new();
    let mut network = networks.next().await?;
    loop {
        let applied = engine.set_cluster_network(Some(network.clone())).await;
        let failure = applied
            .as_ref()
            .err()
            .map(ToString::to_string)
            .unwrap_or_default();
        if std::mem::replace(logged, failure) != *logged && applied.is_err() {
            tracing::warn!("{logged}");
        }
        let refusals = applied?;
        let refusals: BTreeSet<String> = refusals.iter().map(ToString::to_string).collect();
        for refusal in refusals.difference(&told) {
            tracing::warn!("{refusal}: the service's node port is unavailable on this node");
            networks.warn(refusal, SystemClock.now()).await;
        }
        told = refusals;
        let mut next = pin!(networks.next());
        network = loop {
            tokio::select! {
                next = &mut next => break next?,
                () = tokio::time::sleep(TAKEN), if !told.is_empty() => {
                    let refusals = engine.set_cluster_network(Some(network.clone())).await?;
                    if refusals.is_empty() {
                        told.clear();
                    }
                }
            }
        };
    }
}
