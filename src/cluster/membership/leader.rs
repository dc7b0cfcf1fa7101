//! Work that runs only on the raft leader: the controllers, the scheduler, and reconciling Nodes with the
//! membership records.
//!
//! Each new leader starts from the stored objects, so it picks up anything that the previous leader left
//! unfinished.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use orc_apiserver::bootstrap;
use orc_apiserver::certificates::sign_requests;
use orc_apiserver::event_ttl::delete_expired_events;
use orc_apiserver::membership::{DeletedNodes, reconcile};
use orc_base::dirs::Dirs;
use orc_base::duty::Duty;
use orc_base::{Error, Result};
use orc_controllers::autoscale::{MetricSources, RequestRates, autoscale};
use orc_controllers::control::node::NodeController;
use orc_controllers::driver::{Driver, Settings};
use orc_docker_api::Client;
use orc_host::ingress::Ingress;

use crate::adapters::RemoteDaemon;
use crate::manager::{Manager, api_settings};
use crate::manager_context::{ManagerContext, POLL_INTERVAL};
use crate::record::Identity;

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The interval between reconciliations when nothing has changed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);
/// How long the other duties wait for the built-in objects.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);
const QUOTA_RESYNC: Duration = Duration::from_secs(30);
const LOGIN_INTERVAL: Duration = Duration::from_secs(30);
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
            () = run_duties(&context, &dirs) => {}
        }
    }
}

/// The settings whose change restarts the duties.
#[derive(PartialEq)]
struct ClusterSettings {
    heartbeat: Duration,
    roots: String,
}

impl ClusterSettings {
    async fn read(manager: &Manager) -> Result<Self> {
        let heartbeat = manager.members.cluster().await?.heartbeat;
        let roots = manager.members.roots().await?.trusted_roots().concat();
        Ok(Self { heartbeat, roots })
    }

    async fn changed(&self, manager: &Manager) -> Result<()> {
        let mut revision = manager.member_cache.revision();
        loop {
            revision.mark_unchanged();
            if Self::read(manager).await? != *self {
                return Ok(());
            }
            // The sender lives as long as this manager.
            let _ = tokio::time::timeout(RESYNC_INTERVAL, revision.changed()).await;
        }
    }
}

/// Returns when the settings have changed. The duties share this task, so none outlives the leadership.
async fn run_duties(context: &ManagerContext, dirs: &Dirs) {
    let (manager, identity) = (&context.manager, &*context.identity);
    let (objects, clock) = (&*manager.objects, identity.clock());
    let settings = Duty::new("leader-settings", RETRY_DELAY)
        .retry(|| ClusterSettings::read(manager))
        .await;
    let rates = RequestRates::default();
    let volumes = orc_volumes::Volumes::new(
        manager.objects.clone(),
        clock.clone(),
        context.daemon_connector(),
        identity.record().node,
    );
    let mut duties = FuturesUnordered::new();
    duties.push(
        Duty::new("leader-bootstrap", RETRY_DELAY)
            .retry(|| prepare_leadership(manager, identity))
            .boxed(),
    );
    let _ = tokio::time::timeout(BOOTSTRAP_TIMEOUT, duties.next()).await;
    duties.extend([
        repeat("controller-driver", RETRY_DELAY, || {
            run_driver(context, &settings)
        }),
        reconcile_membership(manager, identity).boxed(),
        repeat("builtin-objects", RESYNC_INTERVAL, || {
            ensure_builtin_objects(manager)
        }),
        repeat("node-poll", POLL_INTERVAL, || context.poll_nodes(false)),
        crate::paths::survey::run(context).boxed(),
        repeat("autoscaler", RETRY_DELAY, || {
            run_autoscaler(context, &rates)
        }),
        repeat("ingress-controller", RETRY_DELAY, || {
            run_ingress(context, dirs, &rates)
        }),
        repeat("certificate-requests", RETRY_DELAY, || {
            sign_requests(objects, &manager.members, &*clock)
        }),
        repeat("api-services", RESYNC_INTERVAL, || {
            probe_api_services(context, &settings.roots)
        }),
        repeat("image-copies", RETRY_DELAY, || {
            orc_volumes::images::run(objects, context.daemon_connector())
        }),
        repeat("standby-copies", RETRY_DELAY, || volumes.run_standbys()),
        repeat("quotas", QUOTA_RESYNC, || objects.restore_quotas()),
        repeat("token-secrets", RETRY_DELAY, || {
            fill_token_secrets(context, &settings.roots)
        }),
        repeat("registry-logins", LOGIN_INTERVAL, || {
            orc_swarm_api::logins::reconcile(objects, clock.now())
        }),
        repeat("event-expiry", EVENT_GC_INTERVAL, || {
            delete_expired_events(objects, clock.now())
        }),
    ]);
    for adapter in manager.adapters.iter() {
        duties.push(repeat(adapter.name(), RETRY_DELAY, move || {
            adapter.run(objects)
        }));
    }
    let changed = Duty::new("leader-settings", RETRY_DELAY).retry(|| settings.changed(manager));
    tokio::select! {
        () = changed => {}
        () = async { while duties.next().await.is_some() {} } => {}
    }
}

fn repeat<'a, F, E>(
    name: &'static str,
    interval: Duration,
    mut start: impl FnMut() -> F + Send + 'a,
) -> BoxFuture<'a, ()>
where
    F: Future<Output = Result<(), E>> + Send + 'a,
    E: Into<Error> + 'a,
{
    Box::pin(Duty::new(name, interval).repeat(move || start().err_into::<Error>()))
}

async fn prepare_leadership(manager: &Manager, identity: &Identity) -> Result<()> {
    ensure_builtin_objects(manager).await?;
    let (node, now) = (identity.record().node, identity.clock().now());
    bootstrap::record_leader(&*manager.objects, &node, now).await?;
    Ok(())
}

/// `kubectl delete service --all` also deletes the API server's Service.
async fn ensure_builtin_objects(manager: &Manager) -> Result<()> {
    let networks = manager.members.cluster().await?.networks;
    let port = orc_host::swarm::PORT;
    bootstrap::ensure_defaults(&*manager.objects, &api_settings(&networks), port).await?;
    Ok(())
}

async fn run_driver(context: &ManagerContext, cluster: &ClusterSettings) -> Result<()> {
    let mut settings = Settings {
        nodes: NodeController::with_heartbeat(cluster.heartbeat),
        ..Settings::default()
    };
    settings
        .namespaces
        .root_certificate
        .clone_from(&cluster.roots);
    let driver = Driver::start(
        context.manager.objects.clone(),
        context.identity.clock(),
        settings,
    )
    .await?;
    driver.run().await
}

async fn run_autoscaler(context: &ManagerContext, rates: &RequestRates) -> Result<()> {
    let (manager, clock) = (&context.manager, context.identity.clock());
    let aggregator = std::sync::Arc::new(manager.aggregator(&context.identity)?);
    let metrics = MetricSources {
        usage: &context.node_client,
        rates,
        pods: &context.node_client,
        adapters: &|group, path| {
            let aggregator = aggregator.clone();
            Box::pin(async move { aggregator.get_from_group(group, &path).await })
        },
    };
    autoscale(&*manager.objects, metrics, &*clock).await
}

async fn run_ingress(context: &ManagerContext, dirs: &Dirs, rates: &RequestRates) -> Result<()> {
    let (manager, clock) = (&context.manager, context.identity.clock());
    // The autoscaler must not act on the rates of a controller that has failed.
    rates.set(Vec::new());
    let daemon = |node: &str| -> Box<dyn Ingress> {
        let (calls, node) = (context.node_client.clone(), node.to_owned());
        Box::new(Client::with_dialer(RemoteDaemon {
            node_client: calls,
            node,
        }))
    };
    orc_ingress_controller::run(
        manager.objects.clone(),
        dirs,
        manager.proxy_ports,
        &daemon,
        rates,
        &*clock,
    )
    .await
}

async fn fill_token_secrets(context: &ManagerContext, roots: &str) -> Result<()> {
    let (manager, clock) = (&context.manager, context.identity.clock());
    let keys = manager.members.token_keys().await?;
    orc_apiserver::token_secrets::run(&*manager.objects, &keys, roots, &*clock).await
}

/// Reconciles Nodes with the membership records.
async fn reconcile_membership(manager: &Manager, identity: &Identity) {
    let mut duty = Duty::new("membership", RETRY_DELAY);
    let mut revision = manager.member_cache.revision();
    let mut deleted_nodes = DeletedNodes::default();
    loop {
        duty.attempt(async {
            revision.mark_unchanged();
            let record = identity.record();
            let is_local_only =
                record.join_response.address.ip().is_loopback() || record.has_lost_address().await;
            let local_port = is_local_only.then_some(record.listen.port());
            reconcile(
                &manager.objects,
                &manager.store,
                &manager.members,
                local_port,
                &mut deleted_nodes,
            )
            .await?;
            let _ = tokio::time::timeout(RESYNC_INTERVAL, revision.changed()).await;
            Ok(())
        })
        .await;
    }
}

async fn probe_api_services(context: &ManagerContext, roots: &str) -> Result<()> {
    let aggregator = context.manager.aggregator(&context.identity)?;
    aggregator
        .reconcile(roots, context.identity.clock().now())
        .await?;
    Ok(())
}
