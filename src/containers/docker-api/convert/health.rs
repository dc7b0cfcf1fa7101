//! Converts healthcheck configuration and results to and from Docker's JSON.

use orc_base::{Error, Result};
use orc_host::container::{Health, HealthStatus, Probe};
use orc_host::image::Healthcheck;

use crate::convert::mapping::{decode, encode, field, mapping};
use crate::wire::container as wire;

// Zero means the image's value or the default.
mapping! {
    Healthcheck => wire::Healthcheck {
        test => test,
        interval => interval,
        timeout => timeout,
        start_period => start_period,
        start_interval => start_interval,
        retries => retries,
    }
}

field! {
    Option<u32> => i64,
    |count| count.unwrap_or(0).into(),
    |wire, member| match u32::try_from(*wire) {
        Ok(count) => Ok((count > 0).then_some(count)),
        Err(_) => Err(Error::invalid(format!("`{member}` is negative or too large"))),
    },
}

mapping! { Probe => wire::Probe { start => start, end => end, exit_code => exit_code, output => output, } }

/// Docker's `State.Health`.
pub(crate) fn to_wire(health: &Health) -> wire::Health {
    wire::Health {
        status: health.status.as_str().into(),
        failing_streak: health.failing_streak,
        log: encode(&health.log),
    }
}

/// The inverse of [`to_wire`].
pub(crate) fn from_wire(health: &wire::Health) -> Result<Health> {
    let status = [
        HealthStatus::Starting,
        HealthStatus::Healthy,
        HealthStatus::Unhealthy,
    ]
    .into_iter()
    .find(|status| status.as_str() == health.status)
    .ok_or_else(|| Error::internal(format!("unknown health status `{}`", health.status)))?;
    Ok(Health {
        status,
        failing_streak: health.failing_streak,
        log: decode(&health.log)?,
    })
}
