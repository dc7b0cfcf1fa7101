//! Where a project is reached, on either target: the URLs of its routes with their state, and its published ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use orc_base::{Kind, Result};
use orc_compose::model::Project;
use orc_compose::state::labels;
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::ingress::{CertificateState, RouteStatus, refusal};
use orc_host::swarm::STACK;
use orc_swarm::names::NamespacedName;
use orc_ui::progress::Mode;
use orc_ui::{escape, out};
use tokio::time::Instant;

use crate::connection::Connection;
use crate::names;
use crate::options::RunOptions;

/// How long `up` gives a service to listen and a certificate to arrive, with and without `--wait`.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
const DETACH_TIMEOUT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(100);

/// The routes of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Routes {
    /// The URLs, each HTTPS one with the state of its certificate.
    pub urls: Vec<(String, Option<CertificateState>)>,
    /// What does not work: refused ports, conflicts and certificates.
    pub problems: BTreeSet<String>,
    /// Whether the service sleeps until the next request.
    pub is_idle: bool,
    /// Whether a port or a certificate may just need more time.
    is_settling: bool,
}

impl Routes {
    fn add(&mut self, route: &RouteStatus) {
        for url in route.urls.iter().filter(|url| url.starts_with("http")) {
            let host = url
                .strip_prefix("https://")
                .and_then(|rest| rest.split([':', '/']).next());
            let certificate = host.and_then(|host| route.certificates.get(host));
            self.is_settling |= certificate == Some(&CertificateState::Ordering);
            self.urls.push((url.clone(), certificate.cloned()));
        }
        self.problems.extend(problems(route));
        self.is_idle |= is_idle(route);
        self.is_settling |= !route.refused_ports.is_empty();
    }
}

/// The errors and refused ports of a route.
pub fn problems(route: &RouteStatus) -> impl Iterator<Item = String> {
    route
        .errors
        .iter()
        .cloned()
        .chain(route.refused_ports.iter().copied().map(refusal))
}

/// Whether the route's service sleeps until the next request.
pub fn is_idle(route: &RouteStatus) -> bool {
    route.notes.iter().any(|note| note == "idle")
}

/// Whether a route was made from the route label of this cluster service.
pub fn is_of(route: &RouteStatus, NamespacedName { namespace, name }: &NamespacedName) -> bool {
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

/// The routes of those of `services` that have some. A daemon without routes has none.
pub async fn of_project(
    host: &dyn Host,
    project: &str,
    services: &[&str],
) -> Result<BTreeMap<String, Routes>> {
    let mut found = BTreeMap::<String, Routes>::new();
    let Some(ingress) = host.ingress().filter(|_| !services.is_empty()) else {
        return Ok(found);
    };
    let report = match ingress.routes(true).await {
        Err(error) if error.kind() == Kind::Unsupported => return Ok(found),
        report => report?,
    };
    let stack = [(STACK.to_owned(), project.to_owned())].into();
    for service in services {
        let on_host = format!("{project}/{service}");
        let on_cluster = NamespacedName::of(&format!("{project}_{service}"), &stack);
        for route in &report.routes {
            if route.name == on_host || on_cluster.as_ref().is_ok_and(|name| is_of(route, name)) {
                found.entry((*service).to_owned()).or_default().add(route);
            }
        }
    }
    Ok(found)
}

/// Ends `up` with the project's addresses. The project is up by now, so a failure is only a warning.
pub async fn print(session: &dyn Connection, project: &Project, options: RunOptions, waits: bool) {
    if options.dry_run || matches!(options.progress, Mode::Quiet | Mode::Json) {
        return;
    }
    if let Err(error) = try_print(
        session,
        project,
        if waits { WAIT_TIMEOUT } else { DETACH_TIMEOUT },
    )
    .await
    {
        out::warning(&format!("cannot list the project's URLs: {error}"));
    }
}

async fn try_print(session: &dyn Connection, project: &Project, timeout: Duration) -> Result<()> {
    let host = session.host().await?;
    let routed: Vec<&str> = project
        .services
        .values()
        .filter(|service| service.route.is_some())
        .map(|service| service.name.as_str())
        .collect();
    let deadline = Instant::now() + timeout;
    let mut routes = of_project(&*host, &project.name, &routed).await?;
    while routes.values().any(|routes| routes.is_settling) && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
        routes = of_project(&*host, &project.name, &routed).await?;
    }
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
    rows.extend(published_ports(session, project).await?);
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
        for problem in &routes.problems {
            out::warning(&format!("route of {service}: {problem}"));
        }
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
async fn published_ports(
    session: &dyn Connection,
    project: &Project,
) -> Result<Vec<(String, String)>> {
    /// A range can have thousands.
    const MAX_SHOWN: usize = 8;
    if project
        .services
        .values()
        .all(|service| service.ports.is_empty())
    {
        return Ok(Vec::new());
    }
    let mut ports = BTreeMap::<String, BTreeSet<(SocketAddr, String)>>::new();
    let mut add = |service: &str, ip: Option<IpAddr>, port: u16, target: String| {
        let ip = ip
            .filter(|ip| !ip.is_unspecified())
            .unwrap_or([0; 4].into());
        ports
            .entry(service.to_owned())
            .or_default()
            .insert(((ip, port).into(), target));
    };
    let filter = ContainerFilter::labelled(labels::PROJECT, &project.name);
    let mut containers = session.host().await?.list_containers(&filter).await?;
    containers.retain(|one| one.spec.sandbox.is_none() && !names::is_one_off(one));
    for container in &containers {
        for port in &container.published {
            add(
                names::service(container),
                Some(port.host_ip),
                port.host_port,
                port.port.to_string(),
            );
        }
    }
    if containers.is_empty() {
        let services = match session
            .membership()
            .await?
            .services()
            .await?
            .list_services()
            .await
        {
            Err(error) if error.kind() == Kind::Unavailable => Vec::new(),
            services => services?,
        };
        for service in services
            .iter()
            .filter(|one| one.spec.labels.get(STACK) == Some(&project.name))
        {
            let name = orc_swarm::lower::export::compose_name(&service.spec, &service.spec.name);
            for port in &service.ports {
                if let Some(published) = port.published {
                    add(
                        name,
                        port.loopback.then(|| [127, 0, 0, 1].into()),
                        published,
                        format!("{}/{}", port.target, port.protocol),
                    );
                }
            }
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
