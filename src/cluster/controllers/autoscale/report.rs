//! Collects the status and the Events of one evaluation of an autoscaler.

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use orc_base::Time;
use orc_kube::Object;
use orc_kube::kinds::AUTOSCALER;
use orc_reconcile::conditions::{ConditionUpdate, Conditions};
use orc_reconcile::informer::kind_of;
use orc_reconcile::operation::EventSpec;
use orc_reconcile::reference::Ref;
use serde_json::{Value, json};

pub(super) const ABLE_TO_SCALE: &str = "AbleToScale";
pub(super) const SCALING_ACTIVE: &str = "ScalingActive";
const SCALING_LIMITED: &str = "ScalingLimited";

pub(super) struct Report<'h> {
    hpa: &'h Object,
    /// A merge patch.
    pub(super) status: Value,
    /// The last verdict for each type. A condition that is set twice must keep its transition time.
    verdicts: Vec<(&'static str, bool, String, String)>,
    pub(super) events: Vec<EventSpec>,
    pub(super) now: Time,
}

impl<'h> Report<'h> {
    pub(super) fn new(hpa: &'h Object, now: Time) -> Self {
        Self {
            hpa,
            status: json!({ "observedGeneration": hpa.generation() }),
            verdicts: Vec::new(),
            events: Vec::new(),
            now,
        }
    }

    pub(super) fn condition(
        &mut self,
        kind: &'static str,
        is_true: bool,
        reason: &str,
        message: &str,
    ) {
        let verdict = (kind, is_true, reason.to_owned(), message.to_owned());
        match self.verdicts.iter_mut().find(|other| other.0 == kind) {
            Some(earlier) => *earlier = verdict,
            None => self.verdicts.push(verdict),
        }
    }

    pub(super) fn event(&mut self, warning: bool, reason: &str, message: String) {
        self.events.push(EventSpec {
            warning,
            ..EventSpec::warning(&self.involved(), &self.metadata(), reason, message)
        });
    }

    /// Sets a condition to false, and records a warning.
    pub(super) fn fail(
        &mut self,
        kind: &'static str,
        reason: &str,
        event_reason: &str,
        message: String,
    ) {
        self.condition(kind, false, reason, &message);
        self.event(true, event_reason, message);
    }

    /// Says whether recent proposals overrule the current one.
    pub(super) fn stabilized(&mut self, proposed: i64, stable: i64) {
        let (reason, message) = match stable.cmp(&proposed) {
            std::cmp::Ordering::Less => (
                "ScaleUpStabilized",
                "recent recommendations were lower than the current one",
            ),
            std::cmp::Ordering::Greater => (
                "ScaleDownStabilized",
                "recent recommendations were higher than the current one",
            ),
            std::cmp::Ordering::Equal => {
                ("ReadyForNewScale", "recommended size matches current size")
            }
        };
        self.condition(ABLE_TO_SCALE, true, reason, message);
    }

    /// Says whether the bounds or the policies keep the count from being `wanted`.
    pub(super) fn limited(&mut self, wanted: i64, desired: i64, [min, max]: [i64; 2]) {
        let (reason, message) = match wanted.cmp(&desired) {
            std::cmp::Ordering::Equal => (
                "DesiredWithinRange",
                "the desired count is within the acceptable range",
            ),
            std::cmp::Ordering::Less if desired == min => (
                "TooFewReplicas",
                "the desired replica count is less than the minimum replica count",
            ),
            std::cmp::Ordering::Less => (
                "ScaleDownLimit",
                "the desired replica count is decreasing faster than the maximum scale rate",
            ),
            std::cmp::Ordering::Greater if desired == max => (
                "TooManyReplicas",
                "the desired replica count is more than the maximum replica count",
            ),
            std::cmp::Ordering::Greater => (
                "ScaleUpLimit",
                "the desired replica count is increasing faster than the maximum scale rate",
            ),
        };
        self.condition(SCALING_LIMITED, wanted != desired, reason, message);
    }

    /// The patch for the status, and whether it changes a condition.
    pub(super) fn patch(&self) -> (Value, bool) {
        let mut conditions = Conditions::new(self.hpa.get(&["status", "conditions"]).as_array());
        let mut has_changed = false;
        for (kind, is_true, reason, message) in &self.verdicts {
            let update = ConditionUpdate {
                kind,
                status: if *is_true { "True" } else { "False" },
                reason,
                message,
            };
            has_changed |= conditions.set(update, self.now);
        }
        let mut status = self.status.clone();
        status["conditions"] = conditions.to_json();
        (json!({ "status": status }), has_changed)
    }

    fn involved(&self) -> Ref {
        Ref {
            kind: kind_of(&AUTOSCALER),
            namespace: self.hpa.namespace().to_owned(),
            name: self.hpa.name().to_owned(),
        }
    }

    fn metadata(&self) -> HorizontalPodAutoscaler {
        let mut typed = HorizontalPodAutoscaler::default();
        typed.metadata.uid = Some(self.hpa.uid().to_owned());
        typed
    }
}
