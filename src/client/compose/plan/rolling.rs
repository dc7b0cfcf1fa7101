//! Resolves the rolling update strategy of a service: batch size, order and failure handling.
//!
//! It is pure. It reads and validates `deploy.update_config` or `rollback_config`, and detects when a new
//! replica cannot run alongside the old one. `update.rs` turns the strategy into steps.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::image::Image;
use orc_host::swarm::{FailureAction, UpdatePolicy, allowed_failures};
use orc_notation::port::host_ports;

use crate::model::Project;
use crate::model::service::{Healthcheck, Service};
use crate::model::update::UpdateConfig;

/// How long a replica without a healthcheck must stay up. This is Swarm's default.
const DEFAULT_MONITOR: Duration = Duration::from_secs(5);

/// How the replicas of one service are replaced.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct UpdateStrategy {
    /// Replicas per batch.
    pub(super) parallelism: usize,
    /// The delay between batches.
    pub(super) delay: Option<Duration>,
    /// How long each new replica must stay ready.
    pub(super) min_ready: Duration,
    /// The new container starts before the old one stops.
    pub(super) start_first: bool,
    /// The new version must pass a canary check.
    pub(super) canary: bool,
    pub(super) on_failure: FailureAction,
    /// The number of failures tolerated before `on_failure` applies.
    pub(super) allowed_failures: usize,
}

/// Returns the strategy for replacing `total` containers, or `None` if the file configures none and all are
/// replaced at once.
pub(super) fn strategy(
    service: &Service,
    image: Option<&Image>,
    total: usize,
    is_rollback: bool,
) -> Result<Option<UpdateStrategy>> {
    let has_canary = service.has_canary();
    let mut deploy = service.deploy.clone().unwrap_or_default();
    if has_canary {
        let config = deploy.update_config.get_or_insert_default();
        (config.order, config.failure_action) =
            (Some("start-first".into()), Some("rollback".into()));
        config.max_failure_ratio = None;
        deploy
            .rollback_config
            .get_or_insert_default()
            .order
            .get_or_insert("start-first".into());
    }
    let config = match (is_rollback, &deploy.rollback_config, &deploy.update_config) {
        (false, _, Some(config)) | (true, Some(config), _) => config.clone(),
        (true, None, Some(_)) => UpdateConfig::default(),
        _ => return Ok(None),
    };
    if is_rollback {
        failure_action(&config, true).map_err(|error| {
            error.within(format!("service {}: deploy.rollback_config", service.name))
        })?;
    }
    let policy = policy(&config, is_rollback)
        .map_err(|error| error.within(format!("service {}", service.name)))?;
    Ok(Some(UpdateStrategy {
        parallelism: match policy.parallelism {
            0 => total,
            count => usize::try_from(count).unwrap_or(total),
        },
        delay: Some(policy.delay).filter(|delay| !delay.is_zero()),
        min_ready: match config.monitor.filter(|monitor| !monitor.is_zero()) {
            Some(monitor) => monitor,
            None if has_healthcheck(service, image) || has_canary => Duration::ZERO,
            None => DEFAULT_MONITOR,
        },
        start_first: policy.start_first,
        canary: has_canary && !is_rollback,
        on_failure: policy.on_failure,
        allowed_failures: allowed_failures(policy.max_failure_ratio, total),
    }))
}

/// Whether a failed update of the service is rolled back.
pub(super) fn rolls_back(service: &Service) -> bool {
    matches!(strategy(service, None, 1, false), Ok(Some(strategy)) if strategy.on_failure == FailureAction::Rollback)
}

/// Reads `update_config` or `rollback_config`, for both targets.
pub(crate) fn policy(config: &UpdateConfig, is_rollback: bool) -> Result<UpdatePolicy> {
    let key = if is_rollback {
        "deploy.rollback_config"
    } else {
        "deploy.update_config"
    };
    Ok(UpdatePolicy {
        parallelism: config.parallelism.unwrap_or(1),
        delay: config.delay.unwrap_or_default(),
        // Swarm also accepts `rollback` in `rollback_config`.
        on_failure: failure_action(config, false).map_err(|error| error.within(key))?,
        monitor: config.monitor.unwrap_or(DEFAULT_MONITOR),
        max_failure_ratio: failure_ratio(config).map_err(|error| error.within(key))?,
        start_first: config.order.as_deref() == Some("start-first"),
    })
}

/// Validates the update settings and `deploy.mode` before anything is planned.
pub(super) fn check(service: &Service, is_one_host: bool) -> Result<()> {
    strategy(service, None, 1, false)?;
    if is_one_host {
        strategy(service, None, 1, true)?;
    }
    match service.mode() {
        "replicated" | "global" | "replicated-job" | "global-job" => Ok(()),
        other => Err(Error::invalid(format!(
            "service {}: deploy.mode: invalid value `{other}`: use replicated, global, replicated-job or global-job",
            service.name
        ))),
    }
}

fn failure_action(config: &UpdateConfig, is_rollback: bool) -> Result<FailureAction> {
    let name = config.failure_action.as_deref().unwrap_or_default();
    FailureAction::parse(name, is_rollback).ok_or_else(|| {
        Error::invalid(format!(
            "failure_action: invalid value `{name}`: use pause, continue{}",
            if is_rollback { "" } else { " or rollback" }
        ))
    })
}

fn failure_ratio(config: &UpdateConfig) -> Result<f64> {
    let ratio = config.max_failure_ratio.unwrap_or(0.0);
    if !(0.0..=1.0).contains(&ratio) {
        return Err(Error::invalid(format!(
            "max_failure_ratio: must be between 0 and 1, not `{ratio}`"
        )));
    }
    Ok(ratio)
}

/// Whether the service or its image defines an enabled healthcheck.
fn has_healthcheck(service: &Service, image: Option<&Image>) -> bool {
    let runs = |test: &[String]| !matches!(test.first().map(String::as_str), None | Some("NONE"));
    let image_check = image.and_then(|image| image.config.healthcheck.as_ref());
    match &service.healthcheck {
        Some(Healthcheck { disable: true, .. }) => false,
        Some(check) if !check.test.is_empty() => runs(&check.test),
        _ => image_check.is_some_and(|check| runs(&check.test)),
    }
}

/// Returns the reason a new replica cannot run alongside the one it replaces, if any.
pub(crate) fn start_first_conflict(
    project: &Project,
    service: &Service,
    replicas: u64,
    parallelism: usize,
) -> Option<String> {
    let concurrent = replicas.saturating_add(parallelism as u64);
    let port = service.ports.iter().find_map(|port| {
        let published = port.published.as_deref()?;
        let (first, last) = host_ports(published).ok()??;
        (u64::from(last - first) + 1 < concurrent).then_some(published)
    });
    if let Some(port) = port {
        return Some(format!("both would publish host port {port}"));
    }
    if service.network_mode.as_deref() == Some("host") {
        return Some("both would use the host network".into());
    }
    let has_static_address = |network: &crate::model::service::ServiceNetwork| {
        network.ipv4_address.is_some()
            || network.ipv6_address.is_some()
            || network.mac_address.is_some()
    };
    if service.mac_address.is_some() || service.networks.values().flatten().any(has_static_address)
    {
        return Some("both would have the same address".into());
    }
    let shares = |other: &&Service| other.shared_services().any(|name| name == service.name);
    let other = project.services.values().find(shares)?;
    Some(format!("{} shares a namespace with it", other.name))
}
