//! Asynchronous copies of a cluster's volumes on other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use serde::{Deserialize, Serialize};

const MAX_COPIES: u8 = 8;
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// A copy is late when it is this much older than three intervals.
const LATE_AFTER: Duration = Duration::from_mins(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbySettings {
    /// 0 removes the copies.
    pub copies: u8,
    pub interval: Duration,
    /// How long the volume's node must be down before the cluster fails over by itself.
    pub failover_after: Option<Duration>,
    /// The most that an automatic failover may lose. Defaults to [`Self::late_after`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_max_age: Option<Duration>,
    pub freeze_timeout: Duration,
}

impl Default for StandbySettings {
    fn default() -> Self {
        Self {
            copies: 1,
            interval: Duration::from_mins(1),
            failover_after: None,
            failover_max_age: None,
            freeze_timeout: crate::volume::snapshot::FREEZE_TIMEOUT,
        }
    }
}

impl StandbySettings {
    /// The age at which a copy is reported as late.
    pub fn late_after(&self) -> Duration {
        self.interval.saturating_mul(3).saturating_add(LATE_AFTER)
    }

    pub fn check(&self) -> Result<()> {
        if self.copies > MAX_COPIES {
            return Err(Error::invalid(format!(
                "copies: must be at most {MAX_COPIES}"
            )));
        }
        if self.interval < MIN_INTERVAL {
            return Err(Error::invalid(format!(
                "interval: must be at least {MIN_INTERVAL:?}"
            )));
        }
        if self
            .failover_max_age
            .is_some_and(|age| age <= self.interval)
        {
            return Err(Error::invalid(
                "failover_max_age: must be more than the interval",
            ));
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StandbyRequest {
    /// If set, the volumes that this project configured earlier and no longer lists lose their copies.
    pub project: String,
    pub volumes: BTreeMap<String, StandbySettings>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    pub volume: String,
    pub project: String,
    pub settings: StandbySettings,
    pub copies: Vec<StandbyCopy>,
    /// Why copies are missing or out of date.
    pub error: Option<String>,
    /// What a failover has lost, while that is recent or its old node has not returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_over: Option<String>,
    /// Its unfinished failover or takeover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub journal: Option<crate::journal::Entry>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyCopy {
    pub node: String,
    pub node_status: String,
    /// The copy has every write made before this time.
    pub time: Time,
    /// What the last update sent, for all volumes that are copied together.
    pub sent_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// Volumes that tasks mount together switch together.
    pub volumes: Vec<String>,
    pub from: String,
    pub to: String,
    /// Writes after this time are lost. `None` if the data is still available, so that a move loses nothing.
    pub loses_after: Option<Time>,
    /// A service with `orc.dev/at-most-one` whose task may still be running on `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_most_one: Option<String>,
}
