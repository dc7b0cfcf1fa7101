//! Checks a project's routes after a release, and reports its addresses on either target.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use orc_base::{Error, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::state::names;
use orc_host::ingress::{CertificateState, ServiceNames};
use orc_host::network::PublishedPort;
use orc_swarm::served_routes::{ServiceRoutes, project_routes};
use tokio::time::Instant;

use crate::context::ProjectContext;

/// How long `up --wait` waits for a service to listen and for a certificate to be issued. `DETACH_TIMEOUT`
/// applies without `--wait`.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

const DETACH_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reports the project's addresses at the end of `up`. The project is already up, so a failure is only a
/// warning.
pub(crate) async fn report(context: &ProjectContext<'_>, waits: bool) {
    if context.options.dry_run || !context.options.lists_addresses {
        return;
    }
    let timeout = if waits { WAIT_TIMEOUT } else { DETACH_TIMEOUT };
    if let Err(error) = try_report(context, timeout).await {
        context.warn(&format!("cannot list the project's URLs: {error}"));
    }
}

/// Fails if a route of the project cannot answer, as when clients reject its certificate.
pub(crate) async fn check(context: &ProjectContext<'_>) -> Result<()> {
    // A cluster may still report the certificate that was just replaced.
    let is_invalid = |routes: &ServiceRoutes| !routes.outages.is_empty();
    let routes = settled_routes(context, WAIT_TIMEOUT, is_invalid).await?;
    Error::all(routes.iter().flat_map(|(service, routes)| {
        let errors = routes.outages.iter();
        errors.map(move |error| Error::conflict(format!("route of {service}: {error}")))
    }))
}

/// A cluster withdraws routes after their services are gone, and the host refuses their names until then.
pub(crate) async fn wait_for_withdrawal(context: &ProjectContext<'_>) {
    const TIMEOUT: Duration = Duration::from_secs(20);
    if let Err(error) = settled_routes(context, TIMEOUT, |_| true).await {
        context.warn(&format!("cannot list the project's routes: {error}"));
    }
}

/// The project's routes, once none is pending or `timeout` has passed.
async fn settled_routes(
    context: &ProjectContext<'_>,
    timeout: Duration,
    is_pending: fn(&ServiceRoutes) -> bool,
) -> Result<BTreeMap<String, ServiceRoutes>> {
    let (host, project) = (&*context.world.host, context.project);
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

async fn try_report(context: &ProjectContext<'_>, timeout: Duration) -> Result<()> {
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
    rows.extend(service_names(context, timeout).await);
    rows.extend(published_ports(context).await?);
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    if !rows.is_empty() {
        context.notice(Notice::Addresses(rows));
    }
    for (service, routes) in &routes {
        for problem in routes.problems.union(&routes.certificate_warnings) {
            context.warn(&format!("route of {service}: {problem}"));
        }
    }
    if routes.values().any(|routes| !routes.urls.is_empty()) {
        context.report_blocked_ports(|port| port.proxy).await;
    }
    Ok(())
}

/// Pairs of a service and the URLs of its name below `localhost`.
async fn service_names(context: &ProjectContext<'_>, timeout: Duration) -> Vec<(String, String)> {
    let Some(ingress) = context.world.host.ingress() else {
        return Vec::new();
    };
    let prefix = format!("{}/", context.project.name);
    let deadline = Instant::now() + timeout;
    let names = loop {
        let names = ingress.service_names().await.unwrap_or_else(|error| {
            context.warn(&format!("cannot list the services' names: {error}"));
            ServiceNames::default()
        });
        if Instant::now() >= deadline || !names.pending.iter().any(|name| name.starts_with(&prefix))
        {
            break names;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let mut rows = Vec::new();
    for route in &names.routes {
        let Some(service) = route.name.strip_prefix(&prefix) else {
            continue;
        };
        for error in &route.errors {
            context.warn(&format!("name of {service}: {error}"));
        }
        if !route.urls.is_empty() {
            let notes = String::from_iter(route.notes.iter().map(|note| format!(" ({note})")));
            rows.push((service.to_owned(), route.urls.join(", ") + &notes));
        }
    }
    rows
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
    let containers = context.view().containers(&services).await?;
    for container in containers
        .iter()
        .filter(|candidate| !names::is_one_off(candidate))
    {
        for port in &container.published {
            // A port on all addresses is listed once, not for each family.
            let is_ipv4_too = |other: &PublishedPort| {
                other.host_ip == Ipv4Addr::UNSPECIFIED
                    && (other.port, other.host_port) == (port.port, port.host_port)
            };
            if port.host_ip == Ipv6Addr::UNSPECIFIED && container.published.iter().any(is_ipv4_too)
            {
                continue;
            }
            let service_ports = ports
                .entry(names::service(container).to_owned())
                .or_default();
            service_ports.insert(((port.host_ip, port.host_port).into(), port.port.to_string()));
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
