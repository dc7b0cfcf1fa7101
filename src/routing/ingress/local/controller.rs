//! The host's ingress controller: reconciles the proxy's route table with the containers, stops and starts
//! idle services, and continues canary updates whose client has disconnected.

mod idle;
mod takeover;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use orc_base::dirs::Dirs;
use orc_base::task::Tasks;
use orc_base::{Clock, Kind, Result, Time};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::container::stop::StopOptions;
use orc_host::event::{EventFilter, Subject};
use orc_host::ingress::table::{ListenerKind, RouteTable};
use orc_host::ingress::{ClusterRoutes, RouteReport};
use orc_proxy::Control;
use parking_lot::MutexGuard;
use tokio::sync::{Mutex, Notify};

use crate::activity::Activity;
use crate::builder::{Builder, sort};
use crate::canary::CanaryAnalysis;
use crate::certificates::{Issuer, report_certificates};
use crate::config::Config;
use crate::local::containers::Containers;
use crate::local::hosts::{HostOwners, Rejections};
use crate::local::names::{self, Names};
use crate::local::ports::{self, PortCheck};
use crate::local::proxy::Proxy;
use crate::local::store::{Records, Store};
use crate::local::summary::Summary;
use crate::local::system::HostSystem;
use crate::local::view::{View, parse_settings};
use crate::local::watchdog::Watchdog;

pub(super) const TICK: Duration = Duration::from_secs(1);
const EVENTS: [&str; 8] = [
    "rename",
    "create",
    "start",
    "die",
    "destroy",
    "pause",
    "unpause",
    "health_status",
];
/// How long a container that is being stopped may finish its requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const DRAIN_POLL: Duration = Duration::from_millis(10);
/// For this long after the daemon starts, the cluster's first table is assumed to predate an upgrade.
const INHERIT_TIMEOUT: Duration = Duration::from_secs(300);

/// The ingress controller of one host.
pub struct HostIngress {
    pub(super) host: Arc<dyn Host>,
    pub(super) system: Box<dyn HostSystem>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) store: Store,
    pub(super) control: Control,
    /// Held while the proxy is called.
    pub(super) state: Mutex<State>,
    summary: parking_lot::Mutex<Summary>,
    pub(super) watchdog: Arc<Watchdog>,
    /// Has its own lock, because connecting must not delay a change of the table.
    pub(super) ports: Arc<Mutex<PortCheck>>,
    /// Triggers a reconcile.
    pub(super) changed: Notify,
    /// Notified when a request starts waiting for a replica.
    pub(super) request_waiting: Notify,
    pub(super) config: Config,
    started: Time,
    /// A proxy ran before this daemon, so the run root has the cluster's table if there is one.
    had_proxy: bool,
    /// The IDs of the containers that are being stopped, and the services that are being stopped or started.
    busy: parking_lot::Mutex<BTreeSet<String>>,
    tasks: Tasks,
}

pub(super) struct State {
    /// An error if the file is unreadable, in which case it is never overwritten.
    pub(super) records: Result<Records, String>,
    pub(super) cluster: ClusterRoutes,
    pub(super) containers: Containers,
    pub(super) proxy: Proxy,
    pub(super) report: RouteReport,
    pub(super) rejections: Rejections,
    /// Also includes earlier rejections of routes that still exist, which must not prevent a project from
    /// being redeployed.
    pub(super) past_rejections: Rejections,
    /// By service, with the ID of the canary version's first container.
    pub(super) analyses: BTreeMap<String, (String, CanaryAnalysis)>,
    activity: BTreeMap<String, Activity>,
    pub(super) names: Names,
    issuer: Issuer,
    /// Whether redirect rules may be installed.
    has_redirects: bool,
}

impl State {
    fn summary(&self) -> Summary {
        Summary::new(&self.records, &self.report, &self.cluster, &self.proxy)
    }

    fn is_unused(&self) -> bool {
        self.cluster.version.is_empty()
            && self
                .records
                .iter()
                .all(|records| records.services.is_empty())
    }
}

/// Removes its entry from the busy set and triggers a reconcile when dropped.
struct BusyGuard<'a>(&'a HostIngress, String);

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.busy().remove(&self.1);
        self.0.changed.notify_one();
    }
}

impl HostIngress {
    /// Loads the routes. [`Self::run`] serves them.
    pub fn open(
        dirs: &Dirs,
        config: Config,
        host: Arc<dyn Host>,
        system: Box<dyn HostSystem>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let (store, watchdog) = (Store::new(dirs), Arc::<Watchdog>::default());
        let state = State {
            records: store
                .load_records()
                .map_err(|error| error.within("load the routes").to_string()),
            cluster: store.load_cluster(),
            containers: Containers::default(),
            proxy: Proxy::new(store.socket(), watchdog.clone()),
            report: RouteReport::default(),
            rejections: Rejections::new(),
            past_rejections: Rejections::new(),
            analyses: BTreeMap::new(),
            activity: BTreeMap::new(),
            names: Names::default(),
            issuer: Issuer::new(Arc::new(store.clone())),
            has_redirects: store.socket().exists(),
        };
        Arc::new(Self {
            control: Control::new(store.socket()),
            summary: state.summary().into(),
            state: Mutex::new(state),
            watchdog,
            ports: Arc::default(),
            changed: Notify::new(),
            request_waiting: Notify::new(),
            busy: Default::default(),
            tasks: Tasks::default(),
            started: clock.now(),
            had_proxy: store.socket().exists(),
            host,
            system,
            clock,
            store,
            config,
        })
    }

    fn busy(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.busy.lock()
    }

    pub(super) fn summary(&self) -> MutexGuard<'_, Summary> {
        self.summary.lock()
    }

    /// Brings [`Self::summary`] up to date.
    pub(super) fn publish(&self, state: &State) {
        *self.summary() = state.summary();
    }

    /// Runs until dropped. Without routes, it only waits for the first one.
    pub async fn run(self: Arc<Self>) {
        let watchdog = self.watchdog.run(self.store.socket());
        tokio::join!(watchdog, self.control_loop());
    }

    async fn control_loop(self: &Arc<Self>) {
        let (mut events, mut is_stale, mut last_error) = (None, true, None);
        loop {
            let mut state = self.state.lock().await;
            if state.is_unused() && self.system.name_ports().is_none() {
                events = None;
            } else if events.is_none() {
                let (subjects, actions) =
                    (vec![Subject::Container], EVENTS.map(str::to_owned).into());
                events = self
                    .host
                    .events(EventFilter {
                        subjects,
                        actions,
                        ..EventFilter::default()
                    })
                    .await
                    .ok();
            }
            if !state.cluster.version.is_empty() && !self.system.is_in_cluster().await {
                state.cluster = ClusterRoutes::default();
                let _ = self.store.save_cluster(&state.cluster);
            }
            let result = async {
                self.reconcile(&mut state, is_stale).await?;
                self.check_ports(&state);
                self.adopt_updates(&state);
                self.scale_idle_services(&mut state).await
            };
            let error = result.await.err().map(|error| error.to_string());
            if error.is_some() && error != last_error {
                tracing::warn!(error, "update the routes");
            }
            state.report.warnings.extend(error.clone());
            let is_serving = state.proxy.table().is_some();
            let needs_tick = is_serving
                || error.is_some()
                || !state.cluster.version.is_empty()
                || state.names.is_watching();
            let tick = state.names.next_look().unwrap_or(TICK);
            last_error = error;
            self.publish(&state);
            drop(state);
            is_stale = tokio::select! {
                () = self.changed.notified() => true,
                Some(event) = async { Some(events.as_mut()?.next().await) } => {
                    while let Some(Some(Ok(_))) = events.as_mut().and_then(|events| events.next().now_or_never()) {}
                    events.take_if(|_| !matches!(event, Some(Ok(_))));
                    true
                }
                Ok(()) = self.control.wait_for_demand(), if is_serving => {
                    self.request_waiting.notify_one();
                    false
                }
                () = tokio::time::sleep(tick), if needs_tick => last_error.is_some(),
            };
        }
    }

    pub(super) async fn list_containers(&self) -> Result<Containers> {
        let filter = ContainerFilter {
            all: true,
            ..ContainerFilter::default()
        };
        let mut all = self.host.list_containers(&filter).await?;
        let sandboxes = self.host.list_sandboxes().await?;
        for container in &mut all {
            let is_its_sandbox = |id: &String| container.spec.sandbox.as_ref() == Some(id);
            if let Some(sandbox) = sandboxes
                .iter()
                .find(|sandbox| is_its_sandbox(&sandbox.id) || is_its_sandbox(&sandbox.spec.name))
            {
                container.endpoints.clone_from(&sandbox.endpoints);
            }
        }
        Ok(Containers::new(all, self.host.list_networks().await?))
    }

    /// One-time migration: records which host names the projects of an earlier release shared with the
    /// cluster.
    async fn inherit_hosts(&self, state: &mut State) -> Result<()> {
        let records = match &mut state.records {
            Ok(records) if records.inherited.is_none() && !records.services.is_empty() => records,
            _ => return Ok(()),
        };
        let mut routes = &state.cluster.table.routes[..];
        if self.clock.now().since(self.started) > INHERIT_TIMEOUT {
            routes = &[];
        } else if routes.is_empty() && !self.had_proxy && self.system.is_in_cluster().await {
            return Ok(());
        }
        let all: Vec<&str> = records.services.keys().map(String::as_str).collect();
        let inherited = host_owners(records, &all).inherit(routes);
        records.inherited = Some(inherited);
        self.store.save_records(records).await
    }

    /// Filters the cluster's table down to the routes that may be served alongside `services`.
    pub(super) fn admit(
        &self,
        cluster: &RouteTable,
        records: &Records,
        services: &[&str],
    ) -> (RouteTable, Rejections) {
        host_owners(records, services).admit(
            cluster,
            &self.config.share_hosts,
            records.inherited.as_ref(),
        )
    }

    /// Brings the proxy up to date. If `is_stale`, lists the containers again first.
    pub(super) async fn reconcile(&self, state: &mut State, is_stale: bool) -> Result<()> {
        let now = self.clock.now();
        if let Err(error) = self.inherit_hosts(state).await {
            tracing::warn!(%error, "store the hosts that are shared with the cluster");
        }
        let empty = Records::default();
        let records = state.records.as_ref().unwrap_or(&empty);
        let has_internal_routes = |table: &RouteTable| {
            table
                .routes
                .iter()
                .any(|route| matches!(route.matcher.listener, ListenerKind::Internal(_)))
        };
        let name_ports = self.system.name_ports();
        if records.services.is_empty()
            && !has_internal_routes(&state.cluster.table)
            && name_ports.is_none()
        {
            state.containers = Containers::default();
        } else if is_stale {
            state.containers = self.list_containers().await?;
        }
        state.proxy.refresh_traffic().await;
        let mut view = self.view(records, &state.containers);
        view.evaluate_canaries(&mut state.analyses, &state.proxy);
        let served = view.active_services();
        let (cluster, rejections) = self.admit(&state.cluster.table, records, &served);
        let routes = &state.cluster.table.routes;
        state
            .past_rejections
            .retain(|(name, _), _| routes.iter().any(|route| route.name == *name));
        state.past_rejections.extend(rejections.clone());
        state.rejections = rejections;
        let mut builder = Builder::new(&view, &cluster.routes);
        for name in served {
            view.add(&mut builder, name);
        }
        view.close_stopped(&mut builder);
        let replicas = names::Replicas(&view, &state.containers);
        let mut names = Builder::new(&replicas, &[]);
        // Without the stored routes, it is unknown which services they protect.
        if name_ports.is_some() && state.records.is_ok() {
            if self.had_proxy && state.names.is_new() {
                state.names.inherit(&state.proxy.inherited_traffic().await);
            }
            (state.names).discover(records, &state.containers, &*self.system, now);
            let declared = builder.routes().iter().chain(&cluster.routes);
            state.names.add(&mut names, declared);
        }
        let hosts = &builder.automatic_hosts() | &names.automatic_hosts();
        state.issuer.refresh(hosts, &self.config, now).await;
        state
            .issuer
            .refresh_identity(builder.needs_identity(), now)
            .await;
        let (mut table, mut report) = builder.finish(Some(&state.issuer));
        report_certificates(&table, &mut report, now, |_| false);
        if let Err(error) = &state.records {
            report.add_problem("stored routes", error.clone());
        }
        if let Some(preferred) = name_ports {
            let mut taken = self.system.claimed_ports();
            taken.extend(state.containers.host_network_ports());
            let compiled = names.finish(Some(&state.issuer));
            state.names.serve(compiled, &mut table, preferred, &taken);
        }
        state.report = report;
        self.publish(state);
        let redirects = state.containers.redirects(&table, &state.cluster.table);
        let challenges = table.challenges.clone();
        merge(&mut table, cluster);
        self.config.configure(&mut table);
        if has_internal_routes(&table) {
            table.callers = state.containers.callers();
        }
        state.proxy.apply(table, &*self.system).await?;
        self.publish(state);
        state.issuer.set_served(&challenges);
        if state.has_redirects || !redirects.is_empty() {
            state.has_redirects = true;
            self.system
                .set_redirects(&redirects, state.proxy.traffic.internal_port.unwrap_or(1))
                .await?;
            state.has_redirects = !redirects.is_empty();
        }
        state
            .proxy
            .delegate(!state.cluster.table.routes.is_empty(), &*self.system)
            .await
    }

    pub(super) fn view<'a>(&self, records: &'a Records, containers: &'a Containers) -> View<'a> {
        View::new(records, containers, self.busy().clone(), self.clock.now())
    }

    fn check_ports(&self, state: &State) {
        if let Ok(mut check) = self.ports.clone().try_lock_owned() {
            let (endpoints, now) = (ports::endpoints(&state.proxy), self.clock.now());
            self.tasks.spawn("check the ports of routes", async move {
                check.refresh(endpoints, now).await;
            });
        }
    }

    /// Stops a container after its requests have ended.
    async fn stop(&self, id: &str) -> Result<()> {
        match self
            .drain(id, self.host.stop_container(id, &StopOptions::default()))
            .await
        {
            Err(error) if error.kind() == Kind::Unchanged => Ok(()),
            stopped => stopped,
        }
    }

    /// Removes a container from the route table, waits for its in-flight requests, and then runs `stop`.
    pub(super) async fn drain(
        &self,
        id: &str,
        stop: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        self.busy().insert(id.to_owned());
        let _busy = BusyGuard(self, id.to_owned());
        let addresses = match self.host.inspect_container(id).await {
            Ok(container) => {
                let mut state = self.state.lock().await;
                // A failing proxy must not prevent the container from stopping.
                let _ = self.reconcile(&mut state, true).await;
                state.containers.addresses(&container)
            }
            Err(_) => Vec::new(),
        };
        let is_container_endpoint =
            |endpoint: &SocketAddr| addresses.iter().any(|address| endpoint.ip() == *address);
        let drained = async {
            while self
                .control
                .traffic()
                .await
                .is_ok_and(|traffic| traffic.draining.iter().any(is_container_endpoint))
            {
                tokio::time::sleep(DRAIN_POLL).await;
            }
        };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
        stop.await
    }
}

fn host_owners<'a>(records: &Records, services: &[&'a str]) -> HostOwners<'a> {
    let mut host_owners = HostOwners::default();
    for &name in services {
        let (project, _) = name.split_once('/').unwrap_or_default();
        let routes = parse_settings(&records.services[name].routes.settings);
        for host in routes.into_iter().filter_map(|route| route.host) {
            host_owners.add(host, project);
        }
    }
    host_owners
}

fn merge(local: &mut RouteTable, cluster: RouteTable) {
    let RouteTable {
        routes,
        upstreams,
        certificates,
        challenges,
        callers: _,
        policies,
        otlp_endpoint,
        trusted_proxies,
        proxy_protocol,
        access_log,
        federation,
        loopback_ports: _,
    } = cluster;
    local.routes.extend(routes);
    sort(&mut local.routes);
    local.upstreams.extend(upstreams);
    for (host, pair) in certificates {
        local.certificates.entry(host).or_insert(pair);
    }
    for (token, response) in challenges {
        local.challenges.entry(token).or_insert(response);
    }
    local.policies = policies;
    local.federation = federation;
    local.otlp_endpoint = otlp_endpoint;
    local.trusted_proxies = trusted_proxies;
    local.proxy_protocol = proxy_protocol;
    local.access_log = access_log;
}
