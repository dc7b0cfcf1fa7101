//! Finds the routes of a Compose or Swarm service among those that a daemon serves.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;
use orc_host::Host;
use orc_host::ingress::{CertificateState, RouteStatus, refused_port_message};
use orc_host::swarm::STACK;

use crate::names::{NamespacedName, hashed, short_name};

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
    pub is_pending: bool,
    /// The `problems` about refused ports.
    pub refusals: BTreeSet<String>,
    /// The addresses of the replicas that refuse connections.
    pub refusing: BTreeSet<std::net::IpAddr>,
    /// The `problems` for which every request fails, however long the service runs.
    pub outages: BTreeSet<String>,
    pub certificate_warnings: BTreeSet<String>,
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
        self.refusals.extend(
            route
                .refused_ports
                .iter()
                .copied()
                .map(refused_port_message),
        );
        self.refusing.extend(&route.refusing);
        self.outages.extend(
            route
                .certificate_errors
                .iter()
                .chain(&route.outages)
                .cloned(),
        );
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
pub fn object_name(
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
    let mut report = ingress.routes(true).await?;
    if report
        .routes
        .iter()
        .any(|route| route.cluster && !route.outages.is_empty())
    {
        report = ingress.routes(false).await?;
    }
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
