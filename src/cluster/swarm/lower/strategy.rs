//! Converts a service's update policy to the rolling update strategy of its workload.

use std::time::Duration;

use orc_host::swarm::UpdatePolicy;
use serde_json::{Value, json};

use crate::lower::container::ceil_seconds;

/// Swarm's defaults, for services without an update policy.
pub fn default_policy() -> UpdatePolicy {
    UpdatePolicy {
        parallelism: 1,
        monitor: Duration::from_secs(5),
        ..UpdatePolicy::default()
    }
}

/// The `strategy` of a Deployment, or the `updateStrategy` of a DaemonSet.
pub fn strategy(policy: &UpdatePolicy) -> Value {
    let batch_size = match policy.parallelism {
        0 => json!("100%"),
        batch_size => json!(batch_size.min(i32::MAX as u64)),
    };
    let (surge, unavailable) = match policy.start_first {
        true => (batch_size, json!(0)),
        false => (json!(0), batch_size),
    };
    json!({
        "type": "RollingUpdate",
        "rollingUpdate": { "maxSurge": surge, "maxUnavailable": unavailable },
    })
}

/// How long a new task must be ready before the update continues.
pub(super) fn min_ready_seconds(policy: &UpdatePolicy) -> u64 {
    match policy.delay.is_zero() {
        true => 0,
        false => ceil_seconds(policy.delay),
    }
}
