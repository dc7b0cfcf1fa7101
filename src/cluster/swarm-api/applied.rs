//! The last applied spec of a service and the objects generated from it, stored in an annotation on its
//! workload.
//!
//! It lets the API return exactly the spec that was submitted, and it is the base of the three-way merge that
//! preserves changes by others, as in `kubectl apply`. If the workload is edited by other means, the stored
//! spec is stale and the service is derived from its objects instead.

use orc_base::{Context, Result, Time};
use orc_host::swarm::ServiceSpec;
use orc_kube::annotation::{Key, or_warn};
use orc_kube::{Object, kinds};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use orc_swarm::keys::APPLIED;

/// A service spec as submitted, and the objects generated from it.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// The number of earlier changes.
    pub revision: u64,
    pub at: Time,
    pub spec: ServiceSpec,
    /// The generated objects with defaults filled in. The workload comes first.
    pub objects: Vec<Value>,
}

/// The format stored in the annotation.
#[derive(Serialize, Deserialize)]
struct StoredApplied<Spec> {
    #[serde(rename = "turn")]
    revision: u64,
    at: Time,
    spec: Spec,
    objects: Vec<Value>,
}

impl Applied {
    /// Records objects that are about to be written.
    pub fn new(revision: u64, at: Time, spec: &ServiceSpec, objects: &[Object]) -> Self {
        let filled = objects.iter().map(|object| {
            let mut object = object.clone();
            if let Some(kind) = kinds::by_kind(object.api_version(), object.kind()) {
                (kind.set_defaults)(&mut object);
            }
            object.into_value()
        });
        Self {
            revision,
            at,
            spec: spec.clone(),
            objects: filled.collect(),
        }
    }

    /// Reads `APPLIED` or `PREVIOUS`. `None` also for a copy of a workload in another namespace.
    pub fn from_annotation(object: &Object, annotation: &'static str) -> Result<Option<Self>> {
        let stored = Key::<StoredApplied<ServiceSpec>>::json(annotation).get(object)?;
        let own =
            stored.filter(|stored| orc_swarm::ownership::is_revision_of(object, &stored.objects));
        Ok(own.map(|stored| Self {
            revision: stored.revision,
            at: stored.at,
            spec: stored.spec,
            objects: stored.objects,
        }))
    }

    /// Serializes for the annotation, omitting default values.
    pub fn to_text(&self) -> Result<String> {
        let defaults = serde_json::to_value(ServiceSpec::default())?;
        let stored = StoredApplied {
            revision: self.revision,
            at: self.at,
            spec: strip_defaults(serde_json::to_value(&self.spec)?, &defaults),
            objects: self.objects.clone(),
        };
        serde_json::to_string(&stored)
            .context(|| format!("serialize the spec of service {}", self.spec.name))
    }

    /// Whether the task settings of `workload` are still as they were applied.
    pub(crate) fn matches_workload(&self, workload: &Object) -> bool {
        let Some(applied_workload) = self.objects.first() else {
            return false;
        };
        // A Job's template is immutable, and labels are added to it on creation.
        let fields = ["template", "strategy", "updateStrategy", "minReadySeconds"];
        workload.kind() == "Job"
            || fields.iter().all(|field| {
                let live = workload.at(&["spec", field]).unwrap_or(&Value::Null);
                // A failed update pauses the workload by changing its update strategy.
                applied_workload["spec"][field] == *live
                    || *field == "updateStrategy" && is_paused(live)
            })
    }
}

/// The number of changes to a workload by any client. Status updates do not count.
pub fn change_count(workload: &Object) -> u64 {
    let revision =
        or_warn(Applied::from_annotation(workload, APPLIED)).map_or(0, |applied| applied.revision);
    revision + u64::try_from(workload.generation()).unwrap_or(0)
}

/// Whether a DaemonSet's rollout is paused, so that it replaces no pods by itself.
pub(crate) fn is_paused(strategy: &Value) -> bool {
    strategy["type"] == "OnDelete"
}

/// Removes the fields that equal `defaults`. Only valid for types that restore defaults when deserialized.
fn strip_defaults(value: Value, defaults: &Value) -> Value {
    let Value::Object(fields) = value else {
        return value;
    };
    let kept = fields.into_iter().filter_map(|(field, value)| {
        match defaults.get(&field) {
            Some(defaults) if value == *defaults => None,
            Some(defaults) => Some((field, strip_defaults(value, defaults))),
            // A map key or a different enum variant: keep the whole value.
            None => Some((field, value)),
        }
    });
    Value::Object(kept.collect())
}
