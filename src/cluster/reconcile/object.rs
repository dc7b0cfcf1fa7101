//! Accessors for the metadata common to all objects, without the `Option` wrappers, and time conversions.

use k8s_openapi::Metadata;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{self as meta, ObjectMeta, OwnerReference};
use k8s_openapi::jiff::Timestamp;
use orc_base::Time;
use orc_kube::selector::Labels;

static EMPTY_LABELS: Labels = Labels::new();

/// Metadata accessors that return empty values for absent fields.
pub trait ResourceExt {
    fn meta(&self) -> &ObjectMeta;

    fn name(&self) -> &str {
        self.meta().name.as_deref().unwrap_or_default()
    }
    /// Empty for cluster-scoped kinds.
    fn namespace(&self) -> &str {
        self.meta().namespace.as_deref().unwrap_or_default()
    }
    fn uid(&self) -> &str {
        self.meta().uid.as_deref().unwrap_or_default()
    }
    fn labels(&self) -> &Labels {
        self.meta().labels.as_ref().unwrap_or(&EMPTY_LABELS)
    }
    fn annotations(&self) -> &Labels {
        self.meta().annotations.as_ref().unwrap_or(&EMPTY_LABELS)
    }
    fn generation(&self) -> i64 {
        self.meta().generation.unwrap_or_default()
    }
    /// Whether `deletionTimestamp` is set.
    fn is_terminating(&self) -> bool {
        self.meta().deletion_timestamp.is_some()
    }
    /// `creationTimestamp`, or the Unix epoch if it is unset.
    fn created(&self) -> Time {
        let created = self.meta().creation_timestamp.as_ref();
        created.map_or(Time::EPOCH, from_kube)
    }
    /// The controller owner reference, if any.
    fn controller(&self) -> Option<&OwnerReference> {
        let mut owners = self.meta().owner_references.iter().flatten();
        owners.find(|owner| owner.controller == Some(true))
    }
    /// Whether the object with this UID is its controller.
    fn is_controlled_by(&self, uid: &str) -> bool {
        self.controller().is_some_and(|owner| owner.uid == uid)
    }
    fn has_finalizer(&self, name: &str) -> bool {
        self.meta().finalizers.iter().flatten().any(|f| f == name)
    }
}

impl<T: Metadata<Ty = ObjectMeta>> ResourceExt for T {
    fn meta(&self) -> &ObjectMeta {
        self.metadata()
    }
}

pub fn from_kube(time: &meta::Time) -> Time {
    Time::from_nanos(i64::try_from(time.0.as_nanosecond()).unwrap_or(i64::MAX))
}

/// Converts to a Kubernetes `Time`, which has whole seconds.
pub fn to_kube(time: Time) -> meta::Time {
    meta::Time(Timestamp::from_second(time.secs()).unwrap_or_default())
}

/// Converts to a `MicroTime`, as used in Events.
pub(crate) fn to_micros(time: Time) -> meta::MicroTime {
    meta::MicroTime(Timestamp::from_microsecond(time.nanos() / 1000).unwrap_or_default())
}
