//! The `mesos` section of a manager's configuration file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use orc_base::{Context as _, Error, Result, units};
use serde::Deserialize;
use serde_json::Value;

const OFFER_TIMEOUTS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3600);
/// Mesos' own range overlaps the node ports of Services.
const DEFAULT_PORTS: (u16, u16) = (29000, 29999);

/// The settings of the master.
#[derive(Debug, Clone)]
pub struct Settings {
    pub(super) offer_timeout: Duration,
    pub(super) ports: RangeInclusive<u16>,
    pub(super) weights: BTreeMap<String, f64>,
}

impl Settings {
    /// Takes a boolean or an object. Returns `None` for `false`.
    pub fn parse(value: &Value) -> Result<Option<Self>> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
        struct Keys {
            offer_timeout: Option<String>,
            ports: Option<(u16, u16)>,
            weights: BTreeMap<String, f64>,
        }
        let keys = match value {
            Value::Bool(false) => return Ok(None),
            Value::Bool(true) => Keys::default(),
            _ => orc_marathon::input::decode(value.clone())
                .map_err(|error| Error::invalid(error.to_string()))?,
        };
        let offer_timeout = units::parse_duration(keys.offer_timeout.as_deref().unwrap_or("30s"))
            .context(|| "offer-timeout")?;
        let (first, last) = keys.ports.unwrap_or(DEFAULT_PORTS);
        if !OFFER_TIMEOUTS.contains(&offer_timeout) {
            return Err(Error::invalid("offer-timeout must be between 1s and 1h"));
        }
        if !(1..=last).contains(&first) {
            return Err(Error::invalid(
                "ports must be the first and the last port of a range",
            ));
        }
        if let Some((role, _)) = keys.weights.iter().find(|(_, weight)| **weight <= 0.0) {
            return Err(Error::invalid(format!(
                "the weight of role {role:?} must be positive"
            )));
        }
        Ok(Some(Self {
            offer_timeout,
            ports: first..=last,
            weights: keys.weights,
        }))
    }
}
