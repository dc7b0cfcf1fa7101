//! Implements the `Ingress` and `LocalIngress` APIs for a host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use orc_base::{Context as _, Error, Result};
use orc_host::ingress::settings::RouteSettings;
use orc_host::ingress::table::ListenerKind;
use orc_host::ingress::{
    CertificateHandover, ClusterRoutes, Ingress, LocalIngress, RouteChanges, RouteReport,
    RoutedService, ServiceNames, ServiceRoutes, SyncReply, SyncRequest,
};

use crate::builder::Builder;
use crate::local::containers::service_key;
use crate::local::controller::{HostIngress, State, TICK};
use crate::local::proxy::add_port;
use crate::local::store::{Record, Records};
use crate::local::{names, ports};

/// After this time, a pod that is stopping is judged by the last known endpoints of the proxy.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a container that publishes a port of the names waits for the proxy to close it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a starting replica waits for its protection. A stalled proxy is replaced within this time.
const PROTECT_TIMEOUT: Duration = Duration::from_secs(60);

#[async_trait]
impl Ingress for HostIngress {
    async fn project_routes(&self, project: &str) -> Result<BTreeMap<String, RoutedService>> {
        if !self.summary().projects.contains(project) {
            return Ok(BTreeMap::new());
        }
        let prefix = format!("{project}/");
        let mut state = self.state.lock().await;
        let all = state.records.iter().flat_map(|records| &records.services);
        let services = all.filter_map(|(name, record)| {
            let routed = RoutedService {
                digest: record.routes.digest.clone(),
                canary: None,
                idle: record.idle.clone(),
            };
            Some((name.strip_prefix(&prefix)?.to_owned(), routed))
        });
        let mut services: BTreeMap<String, RoutedService> = services.collect();
        if !services.is_empty() {
            // The caller may have just started a canary. Errors are reported by the controller loop.
            let _ = self.reconcile(&mut state, true).await;
        }
        for (service, routed) in &mut services {
            routed.canary = state
                .analyses
                .get(&format!("{prefix}{service}"))
                .map(|(_, trial)| trial.state.clone());
        }
        Ok(services)
    }

    async fn set_routes(&self, project: &str, services: &RouteChanges) -> Result<()> {
        let mut state = self.state.lock().await;
        let mut records = state.records.clone().map_err(Error::unavailable)?;
        if records.services.is_empty() {
            records.inherited.get_or_insert_default();
        }
        let mut changed = Vec::new();
        for (service, routes) in services {
            let name = format!("{project}/{service}");
            let old = records.services.remove(&name);
            if let Some(routes) = routes.clone() {
                validate_routes(&routes).context(|| format!("service {service}: x-orc-route"))?;
                let (created, idle) = old.map_or((self.clock.now(), Vec::new()), |old| {
                    (old.created, old.idle)
                });
                records.services.insert(
                    name.clone(),
                    Record {
                        routes,
                        created,
                        idle,
                    },
                );
                changed.push(name);
            }
        }
        self.check_conflicts(&state, &records, &changed).await?;
        self.store.save_records(&records).await?;
        state.records = Ok(records);
        self.publish(&state);
        self.changed.notify_one();
        self.reconcile(&mut state, true).await
    }

    async fn routes(&self, _: bool) -> Result<RouteReport> {
        let mut report = tokio::select! {
            biased;
            () = self.watchdog.stalled() => self.summary().stalled_report(),
            report = self.current_report() => report,
        };
        let listening = self.system.ports();
        for url in report.routes.iter_mut().flat_map(|route| &mut route.urls) {
            add_port(url, listening);
        }
        Ok(report)
    }

    async fn service_names(&self) -> Result<ServiceNames> {
        if self.system.name_ports().is_none() {
            return Ok(ServiceNames::default());
        }
        let report = async {
            let mut state = self.state.lock().await;
            self.reconcile(&mut state, true).await?;
            Ok(state.names.report(&state.proxy.traffic))
        };
        tokio::select! {
            biased;
            () = self.watchdog.stalled() => Err(Error::unavailable("the proxy does not respond")),
            report = report => report,
        }
    }

    async fn copy_certificates(
        &self,
        project: &str,
        request: &CertificateHandover,
    ) -> Result<Vec<String>> {
        self.hand_over(request)
            .await
            .context(|| format!("move the certificates of project {project}"))
    }

    async fn sync(&self, request: &SyncRequest) -> Result<SyncReply> {
        if request.routes.is_none() {
            let _ = tokio::time::timeout(TICK, self.request_waiting.notified()).await;
        }
        let mut state = self.state.lock().await;
        match &request.routes {
            Some(routes) if *routes != state.cluster => {
                // Serving them matters more: they may revoke someone's access.
                if let Err(error) = self.store.save_cluster(routes) {
                    tracing::warn!(%error, "store the cluster's routes for a restart");
                    let _ = self.store.save_cluster(&ClusterRoutes::default());
                }
                state.cluster = routes.clone();
                self.changed.notify_one();
                self.reconcile(&mut state, true).await?;
            }
            _ => {
                state.proxy.refresh_traffic().await;
                self.publish(&state);
            }
        }
        Ok(SyncReply {
            version: state.cluster.version.clone(),
            traffic: state.proxy.traffic.clone(),
        })
    }
}

#[async_trait]
impl LocalIngress for HostIngress {
    async fn drain_and_stop(&self, container: &str, stop: BoxFuture<'_, Result<()>>) -> Result<()> {
        let has_routes = !self.summary().projects.is_empty();
        if has_routes
            && let Ok(container) = self.host.inspect_container(container).await
            && let Some(service) = service_key(&container).filter(|_| container.state.is_running())
            && self.is_upstream(&service).await
        {
            return self.drain(&container.id, stop).await;
        }
        stop.await
    }

    async fn blocked_ports(&self) -> Result<Vec<u16>> {
        let serves = |scheme: &str| {
            let summary = self.summary();
            let mut urls = summary.report.routes.iter().flat_map(|route| &route.urls);
            urls.any(|url| url.starts_with(scheme))
        };
        // HTTPS needs the HTTP port too, for redirects and ACME.
        let port_count = usize::from(serves("http")) + usize::from(serves("https"));
        if port_count == 0 {
            return Ok(Vec::new());
        }
        let ports = self.system.ports();
        self.system.blocked_ports(&ports[..port_count]).await
    }

    fn addresses(&self) -> [std::net::SocketAddr; 2] {
        let ip = self.system.address();
        self.system.ports().map(|port| (ip, port).into())
    }

    async fn metrics(&self) -> String {
        tokio::select! {
            () = self.watchdog.stalled() => String::new(),
            metrics = self.control.metrics() => metrics.unwrap_or_default(),
        }
    }
}

fn validate_routes(routes: &ServiceRoutes) -> Result<()> {
    RouteSettings::parse_all(&routes.settings)?;
    let mut certificates = routes.certificates.iter();
    certificates.try_for_each(|(name, pair)| {
        orc_proxy::check_certificate(pair).context(|| format!("secret {name}"))
    })
}

impl HostIngress {
    async fn current_report(&self) -> RouteReport {
        let mut state = self.state.lock().await;
        let failure = self.reconcile(&mut state, true).await.err();
        let mut report = self.summary().report.clone();
        if failure.is_some() && state.proxy.table().is_none() {
            for route in &mut report.routes {
                route.notes.push("the proxy is not running".into());
            }
        }
        let traffic = &state.proxy.traffic;
        for error in failure
            .iter()
            .map(Error::to_string)
            .chain(traffic.port_errors.clone())
        {
            report.add_problem("proxy", error);
        }
        for error in &traffic.errors {
            report.add_problem("table", error.clone());
        }
        for route in &mut report.routes {
            route.traffic = traffic.routes.get(&route.name).cloned().unwrap_or_default();
            // With `tls`, the other port only redirects.
            let is_secure = route.urls.iter().any(|url| url.starts_with("https:"));
            let port = format!(":{}: ", self.system.ports()[usize::from(is_secure)]);
            let is_public = is_secure || route.urls.iter().any(|url| url.starts_with("http:"));
            let closed = traffic
                .port_errors
                .iter()
                .filter(|error| is_public && error.contains(&port));
            route.outages.extend(closed.cloned());
            route.errors.extend_from_slice(&route.outages);
            let rejections = state
                .rejections
                .iter()
                .filter(|((name, _), _)| *name == route.name);
            route
                .errors
                .extend(rejections.map(|(_, reason)| reason.clone()));
        }
        let endpoints = ports::endpoints(&state.proxy);
        let authorizers = state
            .proxy
            .table()
            .map(ports::authorizers)
            .unwrap_or_default();
        drop(state);
        let mut port_check = self.ports.lock().await;
        port_check.refresh(endpoints, self.clock.now()).await;
        for route in &mut report.routes {
            port_check.annotate(route);
            port_check.annotate_auth(route, &authorizers);
        }
        report
    }

    /// Whether the proxy sends requests to `PROJECT/SERVICE`.
    async fn is_upstream(&self, service: &str) -> bool {
        let (project, _) = service.split_once('/').unwrap_or_default();
        if !self.summary().projects.contains(project) {
            return false;
        }
        let (state, prefix) = (self.state.lock().await, format!("{service}:"));
        let table = state.proxy.table();
        table.is_some_and(|table| table.upstreams.keys().any(|name| name.starts_with(&prefix)))
    }

    /// The endpoints to which the proxy may send a request, or has one in flight.
    pub async fn endpoints_in_use(&self) -> Vec<std::net::SocketAddr> {
        let refresh = async {
            let mut state = self.state.lock().await;
            if !state.proxy.traffic.draining.is_empty() {
                state.proxy.refresh_traffic().await;
                self.publish(&state);
            }
        };
        let _ = tokio::time::timeout(REFRESH_TIMEOUT, refresh).await;
        self.summary().endpoints.clone()
    }

    /// Moves the services' names off these ports. [`crate::HostSystem::claimed_ports`] must already have them.
    pub async fn release_ports(&self, ports: &BTreeSet<u16>) {
        let preferred = self.system.name_ports().unwrap_or_default();
        let mut candidates = names::candidate_ports(preferred).flat_map(|(_, ports)| ports);
        if candidates.any(|port| ports.contains(&port)) {
            // If this fails, publishing names the proxy as the port's owner.
            let release = async { self.reconcile(&mut *self.state.lock().await, false).await };
            let _ = tokio::time::timeout(RELEASE_TIMEOUT, release).await;
            self.changed.notify_one();
        }
    }

    /// If an internal route restricts the callers of a service, returns once that applies to its starting replicas.
    pub async fn protect_replicas(&self, project: &str, service: &str) -> Result<()> {
        let name = format!("{project}/{service}");
        if !self.summary().restricted.contains(&name) {
            return Ok(());
        }
        let protect = async { self.reconcile(&mut *self.state.lock().await, true).await };
        let protected = tokio::time::timeout(PROTECT_TIMEOUT, protect).await;
        self.changed.notify_one();
        protected
            .unwrap_or_else(|_| Err(Error::timeout("the proxy does not respond")))
            .context(|| format!("apply the internal routes of service {name}"))
    }

    /// The IDs of the containers that were stopped for being idle and start on the next request.
    pub fn idle_containers(&self) -> Result<BTreeSet<String>> {
        let summary = self.summary();
        match &summary.error {
            Some(error) => Err(Error::unavailable(error)),
            None => Ok(summary.idle.clone()),
        }
    }

    /// Compiles the changed routes after all the routes being served, and checks that the ports they need are
    /// available.
    async fn check_conflicts(
        &self,
        state: &State,
        records: &Records,
        changed: &[String],
    ) -> Result<()> {
        if changed.is_empty() {
            return Ok(());
        }
        let containers = self.list_containers().await?;
        let view = self.view(records, &containers);
        let others = view
            .active_services()
            .into_iter()
            .filter(|name| !changed.iter().any(|changed_routes| changed_routes == name));
        let services: Vec<&str> = others.chain(changed.iter().map(String::as_str)).collect();
        let (cluster, rejections) = self.admit(&state.cluster.table, records, &services);
        if let Some((route, host)) = rejections
            .keys()
            .find(|key| !state.past_rejections.contains_key(*key))
        {
            return Err(Error::conflict(format!(
                "the host {host} is already routed to {route} in the cluster: use another host, or list that namespace under `ingress.share-hosts` in the daemon's configuration"
            )));
        }
        let mut builder = Builder::new(&view, &cluster.routes);
        for name in services {
            view.add(&mut builder, name);
        }
        let (table, report) = builder.finish(None);
        let changed_routes = report
            .routes
            .iter()
            .filter(|route| changed.contains(&route.name));
        Error::all(changed_routes.filter_map(|route| {
            Some(Error::conflict(route.errors.first()?).within(format!("route {}", route.name)))
        }))?;
        let changed_routes = table
            .routes
            .iter()
            .filter(|route| changed.contains(&route.name));
        let needed: BTreeSet<&ListenerKind> = changed_routes
            .map(|route| &route.matcher.listener)
            .collect();
        let routes = || {
            state
                .proxy
                .table()
                .into_iter()
                .flat_map(|table| &table.routes)
        };
        for entry in needed {
            let port = self.system.ports()[usize::from(*entry == ListenerKind::Https)];
            let is_open = routes()
                .any(|route| route.matcher.listener == *entry && !route.is_implicit)
                || (state.proxy.traffic.loopback_ports).contains(&(entry.clone(), port));
            match self.system.check_port(entry) {
                Err(error) if !is_open => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
