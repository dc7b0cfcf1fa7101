//! Reports a project's addresses on either target: its route URLs with their state, and its published ports.

pub mod forward;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use orc_base::{Error, Result};
use orc_compose::converge::diagnosis::Diagnosis;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::{labels, task_containers};
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};
use orc_host::ingress::{CertificateState, RouteStatus, refused_port_message};
use orc_host::swarm::STACK;
use orc_swarm::names::{NamespacedName, hashed, short_name};
use orc_terminal::progress::Mode;
use orc_terminal::{escape, out};
use tokio::time::Instant;

use crate::connection::Connection;
use crate::containers::names;
use crate::deploy::execute::ProjectContext;

/// How long `up --wait` waits for a service to listen and for a certificate to be issued. `DETACH_TIMEOUT`
/// applies without `--wait`.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
const DETACH_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The routes of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceRoutes {
    /// The URLs, each HTTPS one with the state of its certificate.
    pub urls: Vec<(String, Option<CertificateState>)>,
    /// Refused ports, route conflicts and certificate errors.
    pub problems: BTreeSet<String>,
    /// Whether the service is scaled to zero until the next request.
    pub is_idle: bool,
    /// Whether a port, a certificate or an authentication service may just need more time.
    is_pending: bool,
    certificate_errors: BTreeSet<String>,
    pub(crate) certificate_warnings: BTreeSet<String>,
}

impl ServiceRoutes {
    fn add(&mut self, route: &RouteStatus) {
        for url in route.urls.iter().filter(|url| url.starts_with("http")) {
            let host = url
                .strip_prefix("https://")
                .and_then(|rest| rest.split([':', '/']).next());
            let certificate = host.and_then(|host| route.certificates.get(host));
            self.is_pending |= certificate == Some(&CertificateState::Ordering);
            self.urls.push((url.clone(), certificate.cloned()));
        }
        self.problems.extend(problems(route));
        self.certificate_errors
            .extend(route.certificate_errors.clone());
        self.certificate_warnings
            .extend(route.certificate_warnings.clone());
        self.is_idle |= is_idle(route);
        self.is_pending |= !route.refused_ports.is_empty() || !route.auth_errors.is_empty();
    }
}

/// The errors and refused ports of a route.
pub fn problems(route: &RouteStatus) -> impl Iterator<Item = String> {
    route.errors.iter().cloned().chain(
        route
            .refused_ports
            .iter()
            .copied()
            .map(refused_port_message),
    )
}

/// Whether the route's service is scaled to zero until the next request.
pub fn is_idle(route: &RouteStatus) -> bool {
    route.notes.iter().any(|note| note == "idle")
}

/// The name of a cluster service's objects. It has a hash if a similar name came first, which `routes` shows.
pub(crate) fn object_name(
    routes: &[RouteStatus],
    service: &str,
    labels: &BTreeMap<String, String>,
) -> Result<NamespacedName> {
    let plain = NamespacedName::from_docker_name(service, labels)?;
    let hashed = labels.get(STACK).map(|stack| NamespacedName {
        namespace: plain.namespace.clone(),
        name: hashed(short_name(service, stack)),
    });
    Ok(hashed
        .filter(|name| routes.iter().any(|route| belongs_to(route, name)))
        .unwrap_or(plain))
}

/// Whether a route was generated from the route label of this cluster service.
pub fn belongs_to(
    route: &RouteStatus,
    NamespacedName { namespace, name }: &NamespacedName,
) -> bool {
    let is_number = |suffix: &str| {
        suffix
            .bytes()
            .all(|byte| byte == b'-' || byte.is_ascii_digit())
    };
    route.name == format!("service/{namespace}/{name}")
        || route
            .name
            .strip_prefix(&format!("ingress/{namespace}/{name}-route"))
            .is_some_and(is_number)
}

/// The routes of each of `services` that has any.
pub async fn project_routes(
    host: &dyn Host,
    project: &str,
    services: &[&str],
) -> Result<BTreeMap<String, ServiceRoutes>> {
    let mut found = BTreeMap::<String, ServiceRoutes>::new();
    let Some(ingress) = host.ingress().filter(|_| !services.is_empty()) else {
        return Ok(found);
    };
    let report = ingress.routes(true).await?;
    let stack = [(STACK.to_owned(), project.to_owned())].into();
    for service in services {
        let on_host = format!("{project}/{service}");
        let on_cluster = object_name(&report.routes, &format!("{project}_{service}"), &stack);
        for route in &report.routes {
            if route.name == on_host
                || on_cluster
                    .as_ref()
                    .is_ok_and(|name| belongs_to(route, name))
            {
                found.entry((*service).to_owned()).or_default().add(route);
            }
        }
    }
    Ok(found)
}

/// Explains why a route has no ready replica, by diagnosing a failed one.
pub async fn diagnose(
    connection: &dyn Connection,
    route: &RouteStatus,
) -> Result<Option<Diagnosis>> {
    if route.ready > 0 || is_idle(route) {
        return Ok(None);
    }
    let host = connection.host().await?;
    for container in replicas(connection, &*host, route).await? {
        let diagnosis = Diagnosis::collect(&*host, &container).await;
        if diagnosis.failed {
            return Ok(Some(diagnosis));
        }
    }
    Ok(None)
}

/// The containers behind the route of a Compose or Swarm service.
async fn replicas(
    connection: &dyn Connection,
    host: &dyn Host,
    route: &RouteStatus,
) -> Result<Vec<Container>> {
    if !route.cluster {
        let (project, service) = route.name.split_once('/').unwrap_or_default();
        let mut all = host
            .list_containers(&ContainerFilter::labelled(labels::PROJECT, project))
            .await?;
        all.retain(|candidate| {
            names::service(candidate) == service && !names::is_one_off(candidate)
        });
        return Ok(all);
    }
    let cluster = connection.membership().await?.services().await?;
    let mut services = cluster.list_services().await?;
    services.retain(|candidate| {
        object_name(
            std::slice::from_ref(route),
            &candidate.spec.name,
            &candidate.spec.labels,
        )
        .is_ok_and(|name| belongs_to(route, &name))
    });
    let Some(service) = services.first() else {
        return Ok(Vec::new());
    };
    let project = service.spec.labels.get(STACK).cloned().unwrap_or_default();
    let deployed = Deployed {
        project,
        services,
        tasks: cluster.list_tasks().await?,
    };
    Ok(task_containers::inspect_all(host, task_containers::from_deployed(&deployed)).await)
}

/// Prints the project's addresses at the end of `up`. The project is already up, so a failure is only a
/// warning.
pub(crate) async fn print(context: &ProjectContext<'_>, waits: bool) {
    let options = context.options;
    if options.dry_run || matches!(options.progress, Mode::Quiet | Mode::Json) {
        return;
    }
    let timeout = if waits { WAIT_TIMEOUT } else { DETACH_TIMEOUT };
    if let Err(error) = try_print(context, timeout).await {
        out::warning(&format!("cannot list the project's URLs: {error}"));
    }
}

/// Fails if clients reject a certificate of the project.
pub(crate) async fn check_certificates(context: &ProjectContext<'_>) -> Result<()> {
    // A cluster may still report the certificate that was just replaced.
    let is_invalid = |routes: &ServiceRoutes| !routes.certificate_errors.is_empty();
    let routes = settled_routes(context, WAIT_TIMEOUT, is_invalid).await?;
    Error::all(routes.iter().flat_map(|(service, routes)| {
        let errors = routes.certificate_errors.iter();
        errors.map(move |error| Error::conflict(format!("route of {service}: {error}")))
    }))
}

/// A cluster withdraws routes after their services are gone, and the host refuses their names until then.
pub(crate) async fn wait_for_withdrawal(context: &ProjectContext<'_>) {
    const TIMEOUT: Duration = Duration::from_secs(20);
    if let Err(error) = settled_routes(context, TIMEOUT, |_| true).await {
        out::warning(&format!("cannot list the project's routes: {error}"));
    }
}

/// The project's routes, once none is pending or `timeout` has passed.
async fn settled_routes(
    context: &ProjectContext<'_>,
    timeout: Duration,
    is_pending: fn(&ServiceRoutes) -> bool,
) -> Result<BTreeMap<String, ServiceRoutes>> {
    let (host, project) = (&*context.host, context.project);
    let routed: Vec<&str> = project
        .services
        .values()
        .filter(|service| service.route.is_some())
        .map(|service| service.name.as_str())
        .collect();
    let deadline = Instant::now() + timeout;
    let mut routes = project_routes(host, &project.name, &routed).await?;
    while routes.values().any(is_pending) && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        routes = project_routes(host, &project.name, &routed).await?;
    }
    Ok(routes)
}

async fn try_print(context: &ProjectContext<'_>, timeout: Duration) -> Result<()> {
    let routes = settled_routes(context, timeout, |routes| routes.is_pending).await?;
    let mut rows = Vec::new();
    for (service, routes) in &routes {
        for (url, certificate) in &routes.urls {
            let state = certificate
                .as_ref()
                .map(|state| format!(" ({})", describe(state)));
            rows.push((
                service.clone(),
                format!("{url}{}", state.unwrap_or_default()),
            ));
        }
    }
    rows.extend(published_ports(context).await?);
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    let width = rows
        .iter()
        .map(|(service, _)| service.len())
        .max()
        .unwrap_or(0);
    for (service, address) in rows {
        out::note(&escape::line(&format!("{service:width$}  {address}")));
    }
    for (service, routes) in &routes {
        for problem in routes.problems.union(&routes.certificate_warnings) {
            out::warning(&format!("route of {service}: {problem}"));
        }
    }
    if routes.values().any(|routes| !routes.urls.is_empty()) {
        orc_commands::ufw::warn_routes(&*context.host).await;
    }
    Ok(())
}

fn describe(state: &CertificateState) -> &'static str {
    match state {
        CertificateState::Local => "certificate from the local CA: see `orc route ca`",
        CertificateState::Acme => "certificate from ACME",
        CertificateState::Secret => "certificate from a secret",
        CertificateState::Ordering => "certificate is being ordered: see `orc route ls`",
        CertificateState::Failed(_) => "certificate order failed",
    }
}

/// Pairs of a service and its ports, such as `0.0.0.0:8080->80/tcp`.
async fn published_ports(context: &ProjectContext<'_>) -> Result<Vec<(String, String)>> {
    /// A published range can have thousands of ports.
    const MAX_SHOWN: usize = 8;
    let services: Vec<String> = context
        .project
        .services
        .values()
        .filter(|service| !service.ports.is_empty())
        .map(|service| service.name.clone())
        .collect();
    if services.is_empty() {
        return Ok(Vec::new());
    }
    let mut ports = BTreeMap::<String, BTreeSet<(SocketAddr, String)>>::new();
    let containers = context.target.containers(context, &services).await?;
    for container in containers
        .iter()
        .filter(|candidate| !names::is_one_off(candidate))
    {
        for port in &container.published {
            // A port on all addresses is listed once, not for each family.
            let ip = if port.host_ip.is_unspecified() {
                Ipv4Addr::UNSPECIFIED.into()
            } else {
                port.host_ip
            };
            let service_ports = ports
                .entry(names::service(container).to_owned())
                .or_default();
            service_ports.insert(((ip, port.host_port).into(), port.port.to_string()));
        }
    }
    let row = |(service, ports): (String, BTreeSet<(SocketAddr, String)>)| {
        let mut shown: Vec<String> = ports
            .iter()
            .take(MAX_SHOWN)
            .map(|(address, target)| format!("{address}->{target}"))
            .collect();
        shown.extend(
            (ports.len() > MAX_SHOWN).then(|| format!("and {} more", ports.len() - MAX_SHOWN)),
        );
        (service, shown.join(", "))
    };
    Ok(ports.into_iter().map(row).collect())
}
