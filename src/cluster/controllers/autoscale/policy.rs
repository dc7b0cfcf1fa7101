//! Applies an autoscaler's `behavior`: stabilization windows and rate limits. No I/O.

use orc_base::Time;
use orc_kube::json::items;
use serde_json::{Value, json};

/// The longest window or period that the API allows.
const HISTORY_SECONDS: u64 = 3600;
/// An autoscaler without a `behavior` may always scale up to this count.
const UNLIMITED_REPLICAS: i64 = 4;

/// The leader's in-memory history of one autoscaler.
#[derive(Debug, Default)]
pub(super) struct History {
    proposals: Vec<(Time, i64)>,
    /// The change in replicas of each scaling event.
    pub(super) changes: Vec<(Time, i64)>,
}

impl History {
    /// The replica count that all recent proposals agree on, given that the metrics now propose `proposed`.
    pub(super) fn stabilize(
        &mut self,
        behavior: &Value,
        replicas: i64,
        proposed: i64,
        now: Time,
    ) -> i64 {
        // A new leader waits a whole window before it scales down.
        if self.proposals.is_empty() {
            self.proposals.push((now, replicas));
        }
        for list in [&mut self.proposals, &mut self.changes] {
            list.retain(|(at, _)| now.since(*at).as_secs() < HISTORY_SECONDS);
        }
        let (rules, sign) = direction(behavior, replicas, proposed);
        let window = if sign > 0 { 0 } else { 300 };
        let window = rules["stabilizationWindowSeconds"]
            .as_u64()
            .unwrap_or(window);
        let recent = self
            .proposals
            .iter()
            .filter(|(at, _)| now.since(*at).as_secs() < window)
            .map(|(_, replicas)| *replicas);
        // Each step is a distance in the direction of the change.
        let stable = recent
            .chain([proposed])
            .map(|wanted| (wanted - replicas) * sign)
            .min()
            .unwrap_or_default();
        self.proposals.push((now, proposed));
        replicas + sign * stable.max(0)
    }

    /// The replica count nearest to `wanted` that the policies allow now.
    pub(super) fn limit_rate(
        &self,
        behavior: &Value,
        replicas: i64,
        wanted: i64,
        now: Time,
    ) -> i64 {
        let (rules, sign) = direction(behavior, replicas, wanted);
        let mut defaults = vec![json!({ "type": "Percent", "value": 100, "periodSeconds": 15 })];
        if sign > 0 && !behavior.is_null() {
            defaults.push(json!({ "type": "Pods", "value": 4, "periodSeconds": 15 }));
        }
        let policies = match items(rules, "policies") {
            [] => &defaults[..],
            configured => configured,
        };
        let allowed = policies.iter().map(|policy| {
            let period = policy["periodSeconds"].as_u64().unwrap_or_default();
            let within = self
                .changes
                .iter()
                .filter(|(at, _)| now.since(*at).as_secs() < period);
            let moved: i64 = within.map(|(_, change)| change).sum();
            let value = policy["value"].as_i64().unwrap_or_default();
            let step = if policy["type"] == "Pods" {
                value
            } else {
                ((replicas - moved) * value + 99) / 100
            };
            step - moved * sign
        });
        let allowed = match rules["selectPolicy"].as_str() {
            Some("Disabled") => None,
            Some("Min") => allowed.min(),
            _ => allowed.max(),
        };
        let mut allowed = allowed.unwrap_or_default();
        if sign > 0 && behavior.is_null() {
            allowed = allowed.max(UNLIMITED_REPLICAS - replicas);
        }
        replicas + sign * ((wanted - replicas) * sign).min(allowed).max(0)
    }
}

/// The rules for getting from `replicas` to `wanted`, and the sign of that change.
fn direction(behavior: &Value, replicas: i64, wanted: i64) -> (&Value, i64) {
    if wanted > replicas {
        (&behavior["scaleUp"], 1)
    } else {
        (&behavior["scaleDown"], -1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(
        history: &mut History,
        behavior: &Value,
        replicas: i64,
        proposed: i64,
        at: i64,
    ) -> i64 {
        let now = Time::from_secs(at);
        let stable = history.stabilize(behavior, replicas, proposed, now);
        history.limit_rate(behavior, replicas, stable, now)
    }

    #[test]
    fn applies_the_default_behavior() {
        let (history, behavior) = (&mut History::default(), &json!({}));
        // Scales up by four pods or by 100%, whichever is more, every 15 seconds.
        assert_eq!(limit(history, behavior, 1, 50, 0), 5);
        history.changes.push((Time::from_secs(0), 4));
        assert_eq!(limit(history, behavior, 5, 50, 5), 5);
        assert_eq!(limit(history, behavior, 5, 50, 15), 10);
        // Scales down to the highest proposal of the last five minutes.
        assert_eq!(limit(history, behavior, 10, 3, 100), 10);
        assert_eq!(limit(history, behavior, 10, 1, 320), 3);
        let disabled = json!({ "scaleDown": { "selectPolicy": "Disabled" } });
        assert_eq!(limit(history, &disabled, 3, 1, 900), 3);
    }

    #[test]
    fn limits_the_rate() {
        let rules = |select: &str| {
            let policy = |kind, value| json!({ "type": kind, "value": value, "periodSeconds": 60 });
            let rules = json!({ "selectPolicy": select, "policies": [policy("Pods", 1), policy("Percent", 25)] });
            json!({ "scaleUp": rules, "scaleDown": rules })
        };
        for (behavior, replicas, wanted, expected) in [
            (Value::Null, 1, 50, 4),
            (Value::Null, 3, 50, 6),
            (rules("Max"), 10, 50, 13),
            (rules("Min"), 10, 50, 11),
            (rules("Max"), 10, 1, 7),
            (rules("Min"), 10, 1, 9),
            (json!({ "scaleDown": { "selectPolicy": "Min" } }), 10, 1, 1),
        ] {
            let found = History::default().limit_rate(&behavior, replicas, wanted, Time::EPOCH);
            assert_eq!(found, expected, "{behavior} {replicas}");
        }
    }
}
