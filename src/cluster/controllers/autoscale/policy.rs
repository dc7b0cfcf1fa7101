//! Applies an autoscaler's `behavior`: stabilization windows and rate limits. No I/O.

use orc_base::Time;
use orc_kube::json::items;
use serde_json::{Value, json};

/// The longest window or period that the API allows.
const HISTORY_SECONDS: u64 = 3600;

/// The leader's in-memory history of one autoscaler.
#[derive(Debug, Default)]
pub(super) struct History {
    proposals: Vec<(Time, i64)>,
    /// The change in replicas of each scaling event.
    pub(super) changes: Vec<(Time, i64)>,
}

impl History {
    /// The replica count to set now, given that the metrics propose `proposed`.
    pub(super) fn limit(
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
        let scales_up = proposed > replicas;
        let (rules, window, sign) = if scales_up {
            (&behavior["scaleUp"], 0, 1)
        } else {
            (&behavior["scaleDown"], 300, -1)
        };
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
        let defaults = [
            json!({ "type": "Percent", "value": 100, "periodSeconds": 15 }),
            json!({ "type": "Pods", "value": 4, "periodSeconds": 15 }),
        ];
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
        replicas + sign * stable.min(allowed.unwrap_or_default()).max(0)
    }
}

#[test]
fn applies_the_default_behavior() {
    let (mut history, at) = (History::default(), Time::from_secs);
    // Scales up by four pods or by 100%, whichever is more, every 15 seconds.
    assert_eq!(history.limit(&Value::Null, 1, 50, at(0)), 5);
    history.changes.push((at(0), 4));
    assert_eq!(history.limit(&Value::Null, 5, 50, at(5)), 5);
    assert_eq!(history.limit(&Value::Null, 5, 50, at(15)), 10);
    // Scales down to the highest proposal of the last five minutes.
    assert_eq!(history.limit(&Value::Null, 10, 3, at(100)), 10);
    assert_eq!(history.limit(&Value::Null, 10, 1, at(320)), 3);
    assert_eq!(
        history.limit(
            &json!({ "scaleDown": { "selectPolicy": "Disabled" } }),
            3,
            1,
            at(900)
        ),
        3
    );
}
