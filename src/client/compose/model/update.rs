//! Rolling update settings: `deploy.update_config` and `deploy.rollback_config`.

use std::time::Duration;

use serde::Deserialize;

use crate::model::deserialize::duration;

/// An `update_config` or `rollback_config` section. Unset fields use the defaults of the specification.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(default)]
pub struct UpdateConfig {
    /// Replicas updated at once. 0 means all; the default is 1.
    pub parallelism: Option<u64>,
    /// The delay between batches.
    #[serde(deserialize_with = "duration")]
    pub delay: Option<Duration>,
    /// `pause` (the default), `continue` or `rollback`.
    pub failure_action: Option<String>,
    /// How long a replica must stay up before the update continues. If unset or 0 and there is no
    /// healthcheck, 5 s is used.
    #[serde(deserialize_with = "duration")]
    pub monitor: Option<Duration>,
    /// The fraction of replicas that may fail.
    pub max_failure_ratio: Option<f64>,
    /// `stop-first` (the default) or `start-first`.
    pub order: Option<String>,
}
