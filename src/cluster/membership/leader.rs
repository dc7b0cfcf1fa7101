//! Work that runs only on the raft leader: the controllers, the scheduler, and reconciling Nodes with the
//! membership records.
//!
//! Each new leader starts from the stored objects, so it picks up anything that the previous leader left
//! unfinished.

use std::time::Duration;

use orc_apiserver::bootstrap;
use orc_apiserver::certificates::sign_requests;
use orc_apiserver::event_ttl::delete_expired_events;
use orc_apiserver::membership::{DeletedNodes, reconcile};
use orc_base::dirs::Dirs;
use orc_base::{Clock, Result};
use orc_controllers::autoscale::{MetricSources, RequestRates, autoscale};
use orc_controllers::control::node::NodeController;
use orc_controllers::driver::{Driver, Settings};
use orc_docker_api::Client;
use orc_host::ingress::Ingress;

use crate::adapters::RemoteDaemon;
use crate::manager::{Manager, api_settings};
use crate::manager_context::ManagerContext;
use crate::record::Identity;

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The interval between reconciliations when nothing has changed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);
const QUOTA_RESYNC: Duration = Duration::from_secs(30);
const EVENT_GC_INTERVAL: Duration = Duration::from_secs(300);

/// Runs the controllers whenever this manager is the leader, until the store closes.
pub(crate) async fn run(context: ManagerContext, dirs: Dirs) {
    let manager = &context.manager;
    loop {
        if manager.store.wait_for_leadership(true).await.is_err() {
            return;
        }
        tracing::info!("this manager is now the leader");
        let lost = manager.store.wait_for_leadership(false);
        tokio::select! {
            lost = lost => {
                // A closed store still reports its last leader.
                if lost.is_err() {
                    return;
                }
                tracing::info!("this manager is no longer the leader");
            }
            result = run_controllers(&context, &dirs) => {
                // `Ok` means that the controllers must restart with new settings.
                if let Err(error) = result {
                    tracing::warn!(%error, "run the leader's controllers");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Returns on failure, or with `Ok` when the heartbeat interval or the root certificates have changed.
async fn run_controllers(context: &ManagerContext, dirs: &Dirs) -> Result<()> {
    let ManagerContext {
        manager, identity, ..
    } = context;
    let (node, clock) = (&identity.record().node, identity.clock());
    let cluster = manager.members.cluster().await?;
    ensure_builtin_objects(manager).await?;
    bootstrap::record_leader(&*manager.objects, node, clock.now()).await?;
    let mut controller_settings = Settings::default();
    let heartbeat = cluster.heartbeat;
    controller_settings.nodes = NodeController::with_heartbeat(heartbeat);
    let roots = manager.members.roots().await?;
    let roots = roots.trusted_roots().concat();
    controller_settings
        .namespaces
        .root_certificate
        .clone_from(&roots);
    let driver = Driver::start(manager.objects.clone(), clock.clone(), controller_settings).await?;
    let rates = RequestRates::default();
    let aggregator = std::sync::Arc::new(manager.aggregator(identity)?);
    let metrics = MetricSources {
        usage: &context.node_client,
        rates: &rates,
        pods: &context.node_client,
        adapters: &|group, path| {
            let aggregator = aggregator.clone();
            Box::pin(async move { aggregator.get_from_group(group, &path).await })
        },
    };
    let daemon = |node: &str| -> Box<dyn Ingress> {
        let (calls, node) = (context.node_client.clone(), node.to_owned());
        Box::new(Client::with_dialer(RemoteDaemon {
            node_client: calls,
            node,
        }))
    };
    let volumes = orc_volumes::Volumes::new(
        manager.objects.clone(),
        clock.clone(),
        context.daemon_connector(),
        node.clone(),
    );
    tokio::select! {
        result = driver.run() => result,
        result = reconcile_membership(manager, identity, heartbeat, &roots) => result,
        result = context.run() => result,
        never = crate::paths::survey::run(context) => never,
        result = autoscale(&*manager.objects, metrics, &*clock) => result,
        never = orc_ingress_controller::run(manager.objects.clone(), dirs, manager.proxy_ports, &daemon, &rates, &*clock) => never,
        result = sign_requests(&*manager.objects, &manager.members, &*clock) => result,
        result = probe_api_services(manager, identity, &roots) => result,
        never = orc_volumes::images::run(&*manager.objects, context.daemon_connector()) => never,
        result = volumes.run_standbys() => result,
        never = resync_quotas(manager) => never,
        never = run_adapters(manager) => never,
        never = fill_token_secrets(manager, &roots, &*clock) => never,
        never = gc_expired_events(manager, &*clock) => never,
    }
}

async fn ensure_builtin_objects(manager: &Manager) -> Result<()> {
    let networks = manager.members.cluster().await?.networks;
    let port = orc_host::swarm::PORT;
    bootstrap::ensure_defaults(&*manager.objects, &api_settings(&networks), port).await?;
    Ok(())
}

async fn gc_expired_events(manager: &Manager, clock: &dyn Clock) -> Result<()> {
    loop {
        if let Err(error) = delete_expired_events(&*manager.objects, clock.now()).await {
            tracing::debug!(%error, "delete expired events");
        }
        tokio::time::sleep(EVENT_GC_INTERVAL).await;
    }
}

async fn fill_token_secrets(manager: &Manager, roots: &str, clock: &dyn Clock) -> Result<()> {
    let keys = manager.members.token_keys().await?;
    loop {
        if let Err(error) =
            orc_apiserver::token_secrets::run(&*manager.objects, &keys, roots, clock).await
        {
            tracing::debug!(%error, "watch the Secrets of service account tokens");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn run_adapters(manager: &Manager) -> Result<()> {
    let controllers = Vec::from_iter(manager.adapters.iter().map(async |adapter| {
        loop {
            if let Err(error) = adapter.run(&*manager.objects).await {
                tracing::debug!(%error, "run the controller of an API adapter");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }));
    futures_util::future::join_all(controllers).await;
    std::future::pending().await
}

async fn resync_quotas(manager: &Manager) -> Result<()> {
    loop {
        tokio::time::sleep(QUOTA_RESYNC).await;
        if let Err(error) = manager.objects.restore_quotas().await {
            tracing::debug!(%error, "restore the status of resource quotas");
        }
    }
}

/// Reconciles Nodes and built-in objects with the membership records, and retries failures. Returns when the
/// heartbeat interval or the root certificates change.
async fn reconcile_membership(
    manager: &Manager,
    identity: &Identity,
    heartbeat: Duration,
    roots: &str,
) -> Result<()> {
    let mut revision = manager.member_cache.revision();
    let mut deleted_nodes = DeletedNodes::default();
    loop {
        revision.mark_unchanged();
        let record = identity.record();
        let is_local_only =
            record.join_response.address.ip().is_loopback() || record.has_lost_address().await;
        let local_port = is_local_only.then_some(record.listen.port());
        if let Err(error) = reconcile(
            &manager.objects,
            &manager.store,
            &manager.members,
            local_port,
            &mut deleted_nodes,
        )
        .await
        {
            tracing::warn!(%error, "reconcile nodes");
        }
        // `kubectl delete service --all` also deletes the API server's Service.
        if let Err(error) = ensure_builtin_objects(manager).await {
            tracing::warn!(%error, "reconcile the cluster's built-in objects");
        }
        if manager.members.cluster().await?.heartbeat != heartbeat
            || manager.members.roots().await?.trusted_roots().concat() != roots
        {
            return Ok(());
        }
        // The sender lives as long as this manager.
        let _ = tokio::time::timeout(RESYNC_INTERVAL, revision.changed()).await;
    }
}

async fn probe_api_services(manager: &Manager, identity: &Identity, roots: &str) -> Result<()> {
    let aggregator = manager.aggregator(identity)?;
    loop {
        if let Err(error) = aggregator.reconcile(roots, identity.clock().now()).await {
            tracing::warn!(%error, "check the extension API servers");
        }
        tokio::time::sleep(RESYNC_INTERVAL).await;
    }
}
