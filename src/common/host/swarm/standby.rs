//! Asynchronous copies of a cluster's volumes on other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use serde::{Deserialize, Serialize};

const MAX_COPIES: u8 = 8;
const MIN_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbySettings {
    /// 0 removes the copies.
    pub copies: u8,
    pub interval: Duration,
    /// How long the volume's node must be down before the cluster fails over by itself.
    pub failover_after: Option<Duration>,
    pub freeze_timeout: Duration,
}

impl Default for StandbySettings {
    fn default() -> Self {
        Self {
            copies: 1,
            interval: Duration::from_mins(1),
            failover_after: None,
            freeze_timeout: crate::volume::snapshot::FREEZE_TIMEOUT,
        }
    }
}

impl StandbySettings {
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
}
