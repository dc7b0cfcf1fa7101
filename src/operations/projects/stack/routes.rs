//! Waits until the cluster serves the routes of a stack, and reports those that it cannot.

use std::collections::BTreeSet;
use std::time::Duration;

use orc_base::{Error, Result};
use orc_compose::job::notice::Report;
use orc_host::ingress::settings::ROUTE;
use orc_host::ingress::{CertificateState, RouteStatus};
use orc_host::swarm::{Service, ServiceSpec, Services, UpdateState};
use orc_swarm::names::NamespacedName;
use orc_swarm::route_digest;
use orc_swarm::served_routes::{belongs_to, object_name};
use tokio::time::Instant;

use crate::context::ProjectContext;

/// An error that persists this long is not just left over from the previous route table.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long `--wait` waits for the new route table. It allows for an election on overloaded managers.
const SERVE_TIMEOUT: Duration = Duration::from_secs(60);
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

/// Whether a service has routes, or has just lost its last one.
pub(super) fn is_affected(spec: &ServiceSpec, previous: Option<&ServiceSpec>) -> bool {
    [spec]
        .into_iter()
        .chain(previous)
        .any(|spec| spec.labels.contains_key(ROUTE))
}

/// Waits for the routes of the `affected` services, and reports the ports that the firewall blocks.
pub(super) async fn wait(
    context: &ProjectContext<'_>,
    affected: &[&ServiceSpec],
    is_required: bool,
) -> Result<()> {
    wait_until_served(context, affected, is_required).await?;
    context
        .report_blocked_ports(|port| !port.proxy && port.container.is_none())
        .await;
    Ok(())
}

/// Settings that are not served in time are an error if `is_required`, and otherwise a warning.
async fn wait_until_served(
    context: &ProjectContext<'_>,
    affected: &[&ServiceSpec],
    is_required: bool,
) -> Result<()> {
    let routed = affected.iter().copied();
    let Some(ingress) = context
        .world
        .host
        .ingress()
        .filter(|_| !affected.is_empty())
    else {
        return Ok(());
    };
    let is_compose = routed.clone().any(ServiceSpec::is_compose);
    let digests = routed.clone().map(route_digest::of_service);
    let digests: Vec<BTreeSet<String>> = digests.collect::<Result<_>>()?;
    let serve_deadline = Instant::now() + if is_required { SERVE_TIMEOUT } else { TIMEOUT };
    let mut error_deadline = None;
    loop {
        let mut report = ingress.routes(false).await?;
        let names = routed
            .clone()
            .map(|spec| object_name(&report.routes, &spec.name, &spec.labels));
        let names: Vec<NamespacedName> = names.collect::<Result<_>>()?;
        report
            .routes
            .retain(|route| names.iter().any(|name| belongs_to(route, name)));
        let pending: Vec<&str> = names
            .iter()
            .zip(&digests)
            .filter(|(name, wanted)| !is_served(&report.routes, name, wanted))
            .map(|(name, _)| name.name.as_str())
            .collect();
        let deadline = if pending.is_empty() {
            *error_deadline.get_or_insert_with(|| Instant::now() + TIMEOUT)
        } else {
            serve_deadline
        };
        let error = |route: &RouteStatus| {
            // As on a host, a bad certificate or a failed order does not fail the release: `up` reports it at
            // the end. Nor does an authentication service that is down.
            let is_certificate_error = |error: &String| {
                let failed = CertificateState::Failed(error.clone());
                route.certificate_errors.contains(error)
                    || route.outages.contains(error)
                    || route.certificates.values().any(|state| *state == failed)
            };
            let error = route
                .errors
                .iter()
                .filter(|error| !route.auth_errors.contains(error))
                .find(|error| !(is_compose && is_certificate_error(error)))?;
            Some(Error::conflict(error).within(format!("route {}", route.name)))
        };
        let result = Error::all(report.routes.iter().filter_map(error));
        if pending.is_empty() && result.is_ok() || Instant::now() >= deadline {
            context.warn_all(&report.warnings);
            if !pending.is_empty() {
                let message = format!(
                    "the deployed route settings of {} are not served yet, so earlier ones may still apply: see `orc doctor`",
                    pending.join(", ")
                );
                if is_required && result.is_ok() {
                    return Err(Error::unavailable(message));
                }
                context.warn(&message);
            }
            return result;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_served(routes: &[RouteStatus], name: &NamespacedName, wanted: &BTreeSet<String>) -> bool {
    let own = routes.iter().filter(|route| belongs_to(route, name));
    BTreeSet::from_iter(own.flat_map(|route| route.digests.clone())) == *wanted
}

#[test]
fn exactly_the_deployed_settings_must_be_served() {
    let stored = include_str!("../../../../tests/fixtures/optional-members/route-digests.json");
    let routes: Vec<RouteStatus> = serde_json::from_str(stored).unwrap();
    for (service, digests, expected) in [
        ("web", "a b", true),
        ("web", "a changed", false),
        ("web", "a b added", false),
        ("web", "a", false),
        ("web", "", false),
        ("gone", "", true),
        ("new", "a", false),
        ("of-older-leader", "a", false),
    ] {
        let name = NamespacedName {
            namespace: "shop".into(),
            name: service.into(),
        };
        let wanted: BTreeSet<String> = digests.split_whitespace().map(str::to_owned).collect();
        assert_eq!(
            is_served(&routes, &name, &wanted),
            expected,
            "{service} {digests}"
        );
    }
}
