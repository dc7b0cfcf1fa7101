//! Waits until the cluster serves the routes of a stack, and reports those that it cannot.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::ingress::settings::ROUTE;
use orc_host::ingress::{CertificateState, RouteStatus};
use orc_host::swarm::{Service, ServiceSpec, Services, UpdateState};
use orc_swarm::names::NamespacedName;
use orc_terminal::out;
use tokio::time::Instant;

use crate::routes::{belongs_to, object_name};

/// An error that persists this long is not just left over from the previous route table.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fails if the update of a routed service has been rolled back since `before`, as it does on one host.
pub(super) async fn check_updates(
    cluster: &dyn Services,
    deployed: &[ServiceSpec],
    before: &[Service],
) -> Result<()> {
    for spec in deployed
        .iter()
        .filter(|spec| spec.labels.contains_key(ROUTE))
    {
        let old = before
            .iter()
            .find(|old| old.spec.name == spec.name)
            .and_then(|old| old.update.as_ref());
        let update = cluster.inspect_service(&spec.name).await?.update;
        if let Some(update) = update
            .filter(|update| update.state == UpdateState::RollbackCompleted && Some(update) != old)
        {
            return Err(Error::conflict(format!(
                "service {} was rolled back: {}",
                spec.name, update.message
            )));
        }
    }
    Ok(())
}

pub(super) async fn wait(host: &dyn Host, services: &[ServiceSpec]) -> Result<()> {
    let routed = services
        .iter()
        .filter(|spec| spec.labels.contains_key(ROUTE));
    let Some(ingress) = host.ingress().filter(|_| routed.clone().next().is_some()) else {
        return Ok(());
    };
    let is_compose = services.iter().any(ServiceSpec::is_compose);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut report = ingress.routes(false).await?;
        let names = routed
            .clone()
            .map(|spec| object_name(&report.routes, &spec.name, &spec.labels));
        let names: Vec<NamespacedName> = names.collect::<Result<_>>()?;
        report
            .routes
            .retain(|route| names.iter().any(|name| belongs_to(route, name)));
        let is_served = names
            .iter()
            .all(|name| report.routes.iter().any(|route| belongs_to(route, name)));
        let error = |route: &RouteStatus| {
            // As on a host, a bad certificate or a failed order does not fail the release: `up` reports it at
            // the end.
            let is_certificate_error = |error: &String| {
                route.certificate_errors.contains(error) ||
                route.certificates.values().any(
                    |state| matches!(state, CertificateState::Failed(message) if message == error),
                )
            };
            let error = route
                .errors
                .iter()
                .find(|error| !(is_compose && is_certificate_error(error)))?;
            Some(Error::conflict(error).within(format!("route {}", route.name)))
        };
        let result = Error::all(report.routes.iter().filter_map(error));
        if is_served && result.is_ok() || Instant::now() >= deadline {
            out::warnings(&report.warnings);
            if !is_served {
                out::warning("the routes are not served yet: see `orc route ls`");
            }
            return result;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
