//! What only the leader does: the controllers and the scheduler, and what follows from the members' records.
//!
//! Whoever leads begins anew from the objects, so a leader that ends half-way leaves nothing that the next one
//! does not see.

use std::time::Duration;

use orc_apiserver::bootstrap;
use orc_apiserver::certificates::sign_requests;
use orc_apiserver::event_ttl::forget_events;
use orc_apiserver::membership::reconcile;
use orc_base::dirs::Dirs;
use orc_base::{Clock, Result};
use orc_cluster::autoscale::{RequestRates, autoscale};
use orc_cluster::control::node::Nodes;
use orc_cluster::driver::{Driver, Settings};
use orc_cluster::ingress;
use orc_docker::Client;
use orc_host::ingress::Ingress;

use crate::manager::{Manager, settings};
use crate::node::OtherDaemon;
use crate::outreach::Outreach;
use crate::record::Identity;

/// A pause after a failure.
const AGAIN: Duration = Duration::from_millis(200);
/// How often the records are looked at although nothing changed.
const UPKEEP: Duration = Duration::from_secs(5);
const QUOTA_RESYNC: Duration = Duration::from_secs(30);
/// How often old events are looked for.
const FORGETTING: Duration = Duration::from_secs(300);

/// Leads whenever this manager is the leader, for good.
pub(crate) async fn lead(outreach: Outreach, dirs: Dirs) {
    let manager = &outreach.manager;
    let leads = |status: &orc_store::Status| status.leader == Some(status.node);
    loop {
        if manager.store.wait(leads).await.is_err() {
            return;
        }
        tracing::info!("this manager is now the leader");
        let lost = manager.store.wait(|status| !leads(status));
        tokio::select! {
            lost = lost => {
                // A closed store still reports its last leader.
                if lost.is_err() {
                    return;
                }
                tracing::info!("this manager is no longer the leader");
            }
            ended = govern(&outreach, &dirs) => {
                // It ends well for other times.
                if let Err(error) = ended {
                    tracing::warn!(%error, "run the leader's controllers");
                    tokio::time::sleep(AGAIN).await;
                }
            }
        }
    }
}

/// Returns when something fails, or has to begin anew with other times.
async fn govern(outreach: &Outreach, dirs: &Dirs) -> Result<()> {
    let Outreach {
        manager, identity, ..
    } = outreach;
    let (node, clock) = (&identity.record().node, identity.clock());
    let cluster = manager.members.cluster().await?;
    begin(manager).await?;
    bootstrap::lead(&*manager.objects, node, clock.now()).await?;
    let mut wanted = Settings::default();
    let heartbeat = cluster.heartbeat;
    wanted.nodes = Nodes::hearing(heartbeat);
    let roots = manager.members.roots().await?;
    let roots = roots.trusted().concat();
    wanted.namespaces.root_certificate.clone_from(&roots);
    let driver = Driver::start(manager.objects.clone(), clock.clone(), wanted).await?;
    let rates = RequestRates::default();
    let daemon = |node: &str| -> Box<dyn Ingress> {
        let (calls, node) = (outreach.calls.clone(), node.to_owned());
        Box::new(Client::through(OtherDaemon { calls, node }))
    };
    tokio::select! {
        ended = driver.run() => ended,
        ended = keep(manager, identity, heartbeat, &roots) => ended,
        ended = outreach.run() => ended,
        never = crate::paths::survey::run(outreach) => never,
        ended = autoscale(&*manager.objects, &outreach.calls, &rates, &*clock) => ended,
        never = ingress::run(manager.objects.clone(), dirs, manager.proxy_ports, &daemon, &rates, &*clock) => never,
        ended = sign_requests(&*manager.objects, &manager.members, &*clock) => ended,
        ended = probe_extensions(manager, identity, &roots) => ended,
        never = orc_cluster::images::run(&*manager.objects, outreach.daemons()) => never,
        never = restore_quotas(manager) => never,
        never = forget(manager, &*clock) => never,
    }
}

/// Makes what every cluster has.
async fn begin(manager: &Manager) -> Result<()> {
    let networks = manager.members.cluster().await?.networks;
    let port = orc_host::swarm::PORT;
    bootstrap::begin(&*manager.objects, &settings(&networks), port).await?;
    Ok(())
}

/// Lets old events go, again and again.
async fn forget(manager: &Manager, clock: &dyn Clock) -> Result<()> {
    loop {
        if let Err(error) = forget_events(&*manager.objects, clock.now()).await {
            tracing::debug!(%error, "delete expired events");
        }
        tokio::time::sleep(FORGETTING).await;
    }
}

async fn restore_quotas(manager: &Manager) -> Result<()> {
    loop {
        tokio::time::sleep(QUOTA_RESYNC).await;
        if let Err(error) = manager.objects.restore_quotas().await {
            tracing::debug!(%error, "restore the status of resource quotas");
        }
    }
}

/// Keeps up what follows from the records, and tries again what fails, until the heartbeat or the roots change.
async fn keep(
    manager: &Manager,
    identity: &Identity,
    heartbeat: Duration,
    roots: &str,
) -> Result<()> {
    let mut revision = manager.known.revision();
    loop {
        revision.mark_unchanged();
        let record = identity.record();
        let is_local_only =
            record.welcome.address.ip().is_loopback() || record.has_lost_address().await;
        let local_port = is_local_only.then_some(record.listen.port());
        if let Err(error) = reconcile(
            &*manager.objects,
            &manager.store,
            &manager.members,
            local_port,
        )
        .await
        {
            tracing::warn!(%error, "reconcile nodes");
        }
        // `kubectl delete service --all` takes the API's, too.
        if let Err(error) = begin(manager).await {
            tracing::warn!(%error, "reconcile the cluster's built-in objects");
        }
        if manager.members.cluster().await?.heartbeat != heartbeat
            || manager.members.roots().await?.trusted().concat() != roots
        {
            return Ok(());
        }
        // Its sender lives as long as this manager.
        let _ = tokio::time::timeout(UPKEEP, revision.changed()).await;
    }
}

async fn probe_extensions(manager: &Manager, identity: &Identity, roots: &str) -> Result<()> {
    let aggregator = manager.aggregator(identity)?;
    loop {
        if let Err(error) = aggregator.upkeep(roots, identity.clock().now()).await {
            tracing::warn!(%error, "check the extension API servers");
        }
        tokio::time::sleep(UPKEEP).await;
    }
}
