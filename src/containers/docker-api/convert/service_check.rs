//! The rules by which a Swarm manager rejects a service. Services of Compose projects follow Compose's rules instead.

use std::collections::BTreeSet;
use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::swarm::{Resolution, ServiceSpec, TaskSpec};
use orc_notation::reference::Reference;

const MIN_NANO_CPUS: u64 = 1_000_000;
const MIN_MEMORY_BYTES: u64 = 4 << 20;
const MIN_HEALTH_DURATION: Duration = Duration::from_millis(1);

/// Rejects a service as Swarm would. One whose `current` spec already breaks a rule can still be updated.
pub fn check_service(spec: &ServiceSpec, current: Option<&ServiceSpec>) -> Result<()> {
    if current.is_some_and(|current| current.is_compose() || check(current).is_err()) {
        return Ok(());
    }
    check(spec)
}

fn check(spec: &ServiceSpec) -> Result<()> {
    if spec.mode.is_job() && spec.update.is_some() {
        return Err(Error::invalid("a job cannot have an update config"));
    }
    if spec.resolution == Resolution::Dnsrr && spec.ports.iter().any(|port| !port.on_host) {
        return Err(Error::invalid(
            "a port in ingress mode cannot be used with endpoint mode dnsrr: publish it in host mode",
        ));
    }
    let published = spec
        .ports
        .iter()
        .filter_map(|port| Some(format!("{}/{}", port.published?, port.protocol)));
    check_unique("published port", published)?;
    check_task(&spec.task)
}

fn check_task(task: &TaskSpec) -> Result<()> {
    let container = &task.container;
    let digits = container.image.trim_start_matches("sha256:");
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        Reference::parse(&container.image)?;
    }
    for resources in [&container.resources, &task.reservation] {
        if resources
            .nano_cpus
            .is_some_and(|cpus| (1..MIN_NANO_CPUS).contains(&cpus))
        {
            return Err(Error::invalid("invalid cpu value: must be at least 0.001"));
        }
        if resources
            .memory_bytes
            .is_some_and(|bytes| (1..MIN_MEMORY_BYTES).contains(&bytes))
        {
            return Err(Error::invalid(
                "invalid memory value: must be at least 4MiB",
            ));
        }
    }
    let mut durations = container
        .healthcheck
        .iter()
        .flat_map(|check| {
            [
                check.interval,
                check.timeout,
                check.start_period,
                check.start_interval,
            ]
        })
        .flatten();
    if durations.any(|duration| !duration.is_zero() && duration < MIN_HEALTH_DURATION) {
        return Err(Error::invalid(
            "a duration of a healthcheck cannot be less than 1ms",
        ));
    }
    check_unique(
        "mount point",
        container
            .mounts
            .iter()
            .map(|mount| mount.target().to_owned()),
    )?;
    check_unique(
        "secret target",
        task.secrets.iter().map(|file| file.target.clone()),
    )?;
    check_unique(
        "config target",
        task.configs.iter().map(|file| file.target.clone()),
    )
}

fn check_unique(what: &str, mut values: impl Iterator<Item = String>) -> Result<()> {
    let mut seen = BTreeSet::new();
    match values.find(|value| !seen.insert(value.clone())) {
        Some(value) => Err(Error::invalid(format!("duplicate {what}: {value}"))),
        None => Ok(()),
    }
}
