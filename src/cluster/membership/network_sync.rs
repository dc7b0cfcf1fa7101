//! Applies the network described by the cluster's objects to this host.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use orc_base::clock::SystemClock;
use orc_base::duty::Duty;
use orc_base::{Clock as _, Result};
use orc_controllers::network::{HealthChecks, NetworkWatcher, NodeAddressing, Update};
use orc_engine::Engine;
use orc_host::network::cluster::ClusterNetwork;
use orc_kube::Objects;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The delay between attempts to bind a node port that is in use.
const PORT_RETRY_DELAY: Duration = Duration::from_secs(3);
/// The pause between updates is limited to this much per service port and node, and to `MAX_PAUSE`. It
/// delays the confirmation that terminating pods wait for.
const PAUSE_PER_ENTRY: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(400);

/// Runs forever. The applied configuration stays in place while the managers are unreachable.
pub(crate) async fn run(
    engine: Arc<Engine>,
    objects: Arc<dyn Objects>,
    addressing: NodeAddressing,
    applied_revision: watch::Sender<u64>,
) {
    let mut logged = String::new();
    let mut health = HealthChecks::default();
    let mut duty = Duty::new("pod-network", RETRY_DELAY).urgent();
    loop {
        duty.tick(sync(
            &engine,
            &objects,
            &addressing,
            &mut logged,
            &mut health,
            &applied_revision,
        ))
        .await;
    }
}

/// `logged` is the last error from applying the network, so that each error is logged only once.
async fn sync(
    engine: &Engine,
    objects: &Arc<dyn Objects>,
    addressing: &NodeAddressing,
    logged: &mut String,
    health: &mut HealthChecks,
    applied_revision: &watch::Sender<u64>,
) -> Result<()> {
    let mut networks = NetworkWatcher::open(objects.clone(), addressing.clone()).await?;
    let (mut port_errors, mut retry) = (BTreeSet::new(), Instant::now());
    let mut network: Option<ClusterNetwork> = None;
    loop {
        let update = {
            let mut next = pin!(networks.next(applied_revision));
            loop {
                tokio::select! {
                    next = &mut next => break next?,
                    () = sleep_until(retry), if !port_errors.is_empty() => {
                        retry = Instant::now() + PORT_RETRY_DELAY;
                        if engine.set_cluster_network(network.clone()).await?.is_empty() {
                            port_errors.clear();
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
                let new_errors: BTreeSet<String> =
                    applied?.iter().map(ToString::to_string).collect();
                for port_error in new_errors.difference(&port_errors) {
                    tracing::warn!(
                        "{port_error}: the service's node port is unavailable on this node"
                    );
                    networks
                        .warn_port_taken(port_error, SystemClock.now())
                        .await;
                }
                (port_errors, retry) = (new_errors, started + PORT_RETRY_DELAY);
            }
        }
        networks.update_health(health);
        networks.mark_applied(applied_revision);
        // Let changes accumulate, so that a constant stream of them takes at most 5% of the time.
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
