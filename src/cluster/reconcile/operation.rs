//! The output of a controller: operations, each with a cause, that print as one line.
//!
//! Every action names its object by UID and, where the decision depends on the object's content, by resource
//! version. The store rejects a stale action instead of applying it.

use std::fmt;

use orc_base::Time;
use serde_json::Value;

use crate::object::ResourceExt;
use crate::reference::Ref;

/// A set of actions and the reason for them.
#[derive(Debug, Clone, PartialEq)]
pub struct Operation {
    /// Applied atomically.
    pub actions: Vec<Action>,
    /// A short explanation.
    pub cause: String,
    /// The Event to record, shown by `kubectl describe`.
    pub event: Option<EventSpec>,
}

/// A single change to one object.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Creates an object.
    Create { target: Ref, object: Value },
    /// Applies an RFC 7396 merge patch.
    Patch {
        target: Ref,
        subresource: PatchSubresource,
        preconditions: Preconditions,
        patch: Value,
    },
    /// Binds a pod to a node.
    Bind {
        target: Ref,
        uid: String,
        node: String,
    },
    /// Deletes an object.
    Delete {
        target: Ref,
        preconditions: Preconditions,
        /// The grace period in seconds. `None` uses the object's own.
        grace_seconds: Option<i64>,
        propagation: DeletionPropagation,
        /// The reason for the pod's `DisruptionTarget` condition.
        disruption: Option<&'static str>,
        /// Owners, with their UIDs, that must not exist. They were missing from the cache, which may just be
        /// stale.
        absent_owners: Vec<(Ref, String)>,
    },
    /// Deletes a pod if its PodDisruptionBudget allows it.
    Evict { target: Ref, uid: String },
    /// Performs `action` only if the listed owners do not exist.
    IfOwnersAbsent {
        /// The owners, with their UIDs.
        owners: Vec<(Ref, String)>,
        action: Box<Action>,
    },
    /// Deletes objects that the cache may not hold: the Events of a namespace, or all objects of a custom
    /// kind.
    DeleteCollection {
        /// The namespace, or the kind.
        target: Ref,
    },
}

/// The subresource that a patch applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchSubresource {
    /// The main resource: metadata and spec.
    Main,
    /// The `status` subresource.
    Status,
    /// A namespace's `spec.finalizers`.
    Finalize,
}

/// The UID and resource version that an object must have for an action to apply.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Preconditions {
    pub uid: String,
    /// Set if the decision depends on the object's content.
    pub version: Option<String>,
}

/// The deletion propagation policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionPropagation {
    /// Dependents are deleted after the owner.
    Background,
    /// Dependents are deleted before the owner.
    Foreground,
}

/// An Event to record for an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventSpec {
    /// The involved object.
    pub involved: Ref,
    /// The UID of the involved object.
    pub uid: String,
    /// Whether the type is `Warning` rather than `Normal`.
    pub warning: bool,
    /// For example, `ScalingReplicaSet`.
    pub reason: String,
    pub message: String,
}

/// The result of reconciling one object.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Decision {
    /// Executed in order.
    pub operations: Vec<Operation>,
    /// When to reconcile again even if nothing changes.
    pub requeue_time: Option<Time>,
}

impl EventSpec {
    pub fn normal(
        involved: &Ref,
        object: &impl ResourceExt,
        reason: &str,
        message: String,
    ) -> Self {
        Self {
            warning: false,
            ..Self::warning(involved, object, reason, message)
        }
    }

    pub fn warning(
        involved: &Ref,
        object: &impl ResourceExt,
        reason: &str,
        message: String,
    ) -> Self {
        Self {
            involved: involved.clone(),
            uid: object.uid().to_owned(),
            warning: true,
            reason: reason.to_owned(),
            message,
        }
    }
}

impl Decision {
    /// Adds an operation with a single action.
    pub fn push(&mut self, action: Action, cause: impl Into<String>) {
        self.operations.push(Operation {
            actions: vec![action],
            cause: cause.into(),
            event: None,
        });
    }

    /// Adds an operation that also records an Event.
    pub fn push_with_event(&mut self, action: Action, cause: impl Into<String>, event: EventSpec) {
        self.push(action, cause);
        if let Some(last) = self.operations.last_mut() {
            last.event = Some(event);
        }
    }

    /// Requeues the object at `time`, unless an earlier requeue is already set.
    pub fn schedule_requeue(&mut self, time: Time) {
        self.requeue_time = Some(self.requeue_time.map_or(time, |before| before.min(time)));
    }
}

impl Action {
    /// The object that the action applies to.
    pub fn target(&self) -> &Ref {
        match self {
            Self::Create { target, .. }
            | Self::Patch { target, .. }
            | Self::Bind { target, .. }
            | Self::Delete { target, .. }
            | Self::Evict { target, .. }
            | Self::DeleteCollection { target } => target,
            Self::IfOwnersAbsent { action, .. } => action.target(),
        }
    }

    /// Deletes `object` regardless of its resource version.
    pub fn delete(target: Ref, object: &impl ResourceExt) -> Self {
        Self::Delete {
            target,
            preconditions: Preconditions::same_uid(object),
            grace_seconds: None,
            propagation: DeletionPropagation::Background,
            disruption: None,
            absent_owners: Vec::new(),
        }
    }

    /// Deletes a pod with a `DisruptionTarget` condition, which a Job's pod failure policy can match.
    pub fn disrupt(target: Ref, pod: &impl ResourceExt, reason: &'static str) -> Self {
        Self::Delete {
            target,
            preconditions: Preconditions::same_uid(pod),
            grace_seconds: None,
            propagation: DeletionPropagation::Background,
            disruption: Some(reason),
            absent_owners: Vec::new(),
        }
    }

    /// Patches the status of `object` if it is unchanged.
    pub fn status(target: Ref, object: &impl ResourceExt, status: Value) -> Self {
        Self::Patch {
            target,
            subresource: PatchSubresource::Status,
            preconditions: Preconditions::unchanged(object),
            patch: Value::Object([("status".to_owned(), status)].into_iter().collect()),
        }
    }

    /// Deletes `object` if it is unchanged.
    pub fn delete_unchanged(target: Ref, object: &impl ResourceExt) -> Self {
        Self::Delete {
            target,
            preconditions: Preconditions::unchanged(object),
            grace_seconds: None,
            propagation: DeletionPropagation::Background,
            disruption: None,
            absent_owners: Vec::new(),
        }
    }

    /// Patches `object` if it is unchanged.
    pub fn patch(target: Ref, object: &impl ResourceExt, patch: Value) -> Self {
        Self::Patch {
            target,
            subresource: PatchSubresource::Main,
            preconditions: Preconditions::unchanged(object),
            patch,
        }
    }
}

impl Preconditions {
    /// Requires the same UID, at any resource version.
    pub fn same_uid(object: &impl ResourceExt) -> Self {
        Self {
            uid: object.uid().to_owned(),
            version: None,
        }
    }

    /// Requires the same UID and resource version.
    pub fn unchanged(object: &impl ResourceExt) -> Self {
        Self {
            uid: object.uid().to_owned(),
            version: object.meta().resource_version.clone(),
        }
    }
}

/// Formats as `create Pod default/web-x  (1 of 3 is missing)`.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, action) in self.actions.iter().enumerate() {
            if index > 0 {
                f.write_str(" + ")?;
            }
            write!(f, "{action}")?;
        }
        write!(f, "  ({})", self.cause)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { target, .. } => write!(f, "create {target}"),
            Self::Patch {
                target,
                subresource,
                patch,
                ..
            } => {
                let subresource = match subresource {
                    PatchSubresource::Main => "",
                    PatchSubresource::Status => " status",
                    PatchSubresource::Finalize => " finalize",
                };
                write!(f, "patch {target}{subresource} {}", unwrap_top_level(patch))
            }
            Self::Bind { target, node, .. } => write!(f, "bind {target} to {node}"),
            Self::Delete {
                target,
                grace_seconds: grace_s,
                propagation,
                ..
            } => {
                write!(f, "delete {target}")?;
                if *propagation == DeletionPropagation::Foreground {
                    f.write_str(" foreground")?;
                }
                match grace_s {
                    Some(grace) => write!(f, " grace={grace}s"),
                    None => Ok(()),
                }
            }
            Self::Evict { target, .. } => write!(f, "evict {target}"),
            Self::DeleteCollection { target } => write!(f, "sweep {target}"),
            Self::IfOwnersAbsent { action, .. } => action.fmt(f),
        }
    }
}

/// Unwraps a patch with a single top-level key: `{"spec":{"replicas":3}}` becomes `{"replicas":3}`.
fn unwrap_top_level(patch: &Value) -> &Value {
    match patch.as_object() {
        Some(map) if map.len() == 1 => map.values().next().unwrap_or(patch),
        _ => patch,
    }
}
