//! The network of this node: what the cluster's objects say, made so on the machine.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use orc_base::clock::SystemClock;
use orc_base::{Clock as _, Result};
use orc_cluster::network::{HealthChecks, Networks, NodeAddressing, Update};
use orc_engine::Engine;
use orc_host::cluster::ClusterNetwork;
use orc_kube::Objects;
use tokio::time::{Instant, sleep_until};

/// A pause after a failure.
const AGAIN: Duration = Duration::from_millis(200);
/// Between two tries for a port that is taken.
const TAKEN: Duration = Duration::from_secs(3);
/// The longest pause between updates: this for each service port and node, and well below the second that a
/// rolling update gives a node to stop using a pod.
const PAUSE_PER_ENTRY: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(400);

/// Follows the cluster for good. What was made stays while nobody can be asked.
pub(crate) async fn wire(engine: Arc<Engine>, objects: Arc<dyn Objects>, place: NodeAddressing) {
    let mut logged = String::new();
    let mut health = HealthChecks::default();
    while let Err(error) = follow(&engine, &objects, &place, &mut logged, &mut health).await {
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
    health: &mut HealthChecks,
) -> Result<()> {
    let mut networks = Networks::open(objects.clone(), place.clone()).await?;
    let (mut refused, mut retry) = (BTreeSet::new(), Instant::now());
    let mut network: Option<ClusterNetwork> = None;
    loop {
        let update = {
            let mut next = pin!(networks.next());
            loop {
                tokio::select! {
                    next = &mut next => break next?,
                    () = sleep_until(retry), if !refused.is_empty() => {
                        retry = Instant::now() + TAKEN;
                        if engine.set_cluster_network(network.clone()).await?.is_empty() {
                            refused.clear();
                        }
                    }
                }
            }
        };
        let started = Instant::now();
        match update {
            Update::Endpoints(changes) => {
                if let Some(network) = &mut network {
                    changes.apply(network);
                }
                engine.change_cluster_endpoints(changes).await?;
            }
            Update::Full(new) => {
                network = Some(*new);
                let applied = engine.set_cluster_network(network.clone()).await;
                let failure = applied.as_ref().err().map(ToString::to_string);
                if std::mem::replace(logged, failure.unwrap_or_default()) != *logged
                    && applied.is_err()
                {
                    tracing::warn!("{logged}");
                }
                let refusals: BTreeSet<String> = applied?.iter().map(ToString::to_string).collect();
                for refusal in refusals.difference(&refused) {
                    tracing::warn!(
                        "{refusal}: the service's node port is unavailable on this node"
                    );
                    networks.warn(refusal, SystemClock.now()).await;
                }
                (refused, retry) = (refusals, started + TAKEN);
            }
        }
        networks.update_health(health);
        // Changes are gathered meanwhile, so that a stream of them takes a twentieth of the time.
        let size = network
            .as_ref()
            .map_or(0, |network| network.services.len() + network.peers.len());
        sleep_until(
            started
                + (started.elapsed() * 20)
                    .min(PAUSE_PER_ENTRY * size as u32)
                    .min(MAX_PAUSE),
        )
        .await;
    }
}
