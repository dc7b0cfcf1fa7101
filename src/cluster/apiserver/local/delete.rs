//! Decides the effect of a delete request. Does no I/O.
//!
//! An object with finalizers or a grace period first gets a `deletionTimestamp`, and is removed once neither
//! remains (`k8s.io/apiserver/pkg/registry/{rest/delete.go,generic/registry/store.go}`).

use std::time::Duration;

use orc_base::Time;
use serde_json::json;

use orc_kube::kind::ObjectKind;
use orc_kube::meta::{FOREGROUND, ORPHAN};
use orc_kube::{DeleteOptions, Propagation};
use orc_kube::{Object, format_time};
use orc_kube::{Result, Status};

#[derive(Debug, PartialEq)]
pub(crate) enum DeleteAction {
    /// Remove the object from the store.
    Remove,
    /// Store this version of the object, marked for deletion.
    Mark(Object),
    /// The object is already terminating, and nothing changes.
    Wait,
}

/// Fails with 409 if a precondition fails, and with 403 for an object that may not be deleted.
pub(crate) fn decide(
    kind: &ObjectKind,
    object: &Object,
    options: &DeleteOptions,
    now: Time,
) -> Result<DeleteAction> {
    check_preconditions(kind, object, options)?;
    orc_kube::credentials::check_removal(kind, object, now)?;
    let finalizers = finalizers(object, options.propagation);
    let marked = object.is_being_deleted();
    let grace_s = (kind.grace_period)(object).map_or(0, |default_s| {
        options
            .grace_period_seconds
            .unwrap_or(default_s)
            .clamp(0, 10 * 365 * 86_400)
    });
    let previous_grace_s = object.number(&["metadata", "deletionGracePeriodSeconds"]);
    let mut updated = object.clone();
    set_finalizers(&mut updated, &finalizers);
    let new_grace_s = match (marked, previous_grace_s) {
        (true, Some(previous_grace_s)) => grace_s.min(previous_grace_s),
        _ => grace_s,
    };
    if new_grace_s == 0 && finalizers.is_empty() && (kind.can_remove)(object) {
        return Ok(DeleteAction::Remove);
    }
    if !marked || previous_grace_s.is_some_and(|previous_grace_s| new_grace_s < previous_grace_s) {
        let requested_at = match (object.deletion_time(), previous_grace_s) {
            (Some(deadline), Some(previous_grace_s)) => {
                Time::from_secs(deadline.secs() - previous_grace_s)
            }
            _ => now,
        };
        let deadline = requested_at.plus(Duration::from_secs(new_grace_s.unsigned_abs()));
        updated.set(&["metadata", "deletionTimestamp"], format_time(deadline));
        updated.set(&["metadata", "deletionGracePeriodSeconds"], new_grace_s);
        (kind.mark_deleted)(&mut updated);
        if kind.has_generation && !marked {
            updated.set(&["metadata", "generation"], object.generation() + 1);
        }
    }
    match updated == *object {
        true => Ok(DeleteAction::Wait),
        false => Ok(DeleteAction::Mark(updated)),
    }
}

/// Whether an updated object is terminating and can now be removed.
pub(crate) fn is_ready_for_removal(kind: &ObjectKind, object: &Object) -> bool {
    let in_grace_period = object
        .number(&["metadata", "deletionGracePeriodSeconds"])
        .is_some_and(|grace_s| grace_s > 0);
    object.is_being_deleted()
        && !in_grace_period
        && object.finalizers().is_empty()
        && (kind.can_remove)(object)
}

fn check_preconditions(kind: &ObjectKind, object: &Object, options: &DeleteOptions) -> Result<()> {
    if kind.undeletable_names.contains(&object.name()) {
        let message = format!("this {} may not be deleted", kind.singular);
        return Err(Status::forbidden(kind, object.name(), &message));
    }
    if let Some(uid) = options.uid.as_deref().filter(|uid| *uid != object.uid()) {
        let message = format!(
            "the UID in the precondition ({uid}) does not match the UID in record ({}). The object might have been deleted and then recreated",
            object.uid()
        );
        return Err(Status::conflict(kind, object.name(), &message));
    }
    let version = object.resource_version();
    if let Some(expected) = options
        .version
        .as_deref()
        .filter(|expected| *expected != version)
    {
        let message = format!(
            "the ResourceVersion in the precondition ({expected}) does not match the ResourceVersion in record ({version}). The object might have been modified"
        );
        return Err(Status::conflict(kind, object.name(), &message));
    }
    Ok(())
}

fn finalizers(object: &Object, propagation: Option<Propagation>) -> Vec<String> {
    let mut names: Vec<String> = object.finalizers().into_iter().map(str::to_owned).collect();
    let Some(propagation) = propagation else {
        return names;
    };
    names.retain(|name| name != FOREGROUND && name != ORPHAN);
    match propagation {
        Propagation::Background => {}
        Propagation::Foreground => names.push(FOREGROUND.to_owned()),
        Propagation::Orphan => names.push(ORPHAN.to_owned()),
    }
    names
}

fn set_finalizers(object: &mut Object, names: &[String]) {
    let current: Vec<String> = object.finalizers().into_iter().map(str::to_owned).collect();
    if current == names {
        return;
    }
    match names {
        [] => {
            object.remove(&["metadata", "finalizers"]);
        }
        names => object.set(&["metadata", "finalizers"], json!(names)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orc_kube::kinds::{CONFIG_MAP, NAMESPACE, POD};
    use serde_json::Value;

    const NOW: Time = Time::EPOCH;

    fn pod(spec: Value) -> Object {
        let mut pod = Object::new("v1", "Pod", "a", "b");
        pod.set(&["spec"], spec);
        pod
    }

    fn grace(seconds: i64) -> DeleteOptions {
        DeleteOptions {
            grace_period_seconds: Some(seconds),
            ..DeleteOptions::default()
        }
    }

    #[test]
    fn honors_the_pod_grace_period() {
        let on_node = pod(json!({ "nodeName": "n", "terminationGracePeriodSeconds": 20 }));
        let DeleteAction::Mark(marked) =
            decide(&POD, &on_node, &DeleteOptions::default(), NOW).unwrap()
        else {
            panic!("expected the object to be marked for deletion")
        };
        assert_eq!(
            marked.text(&["metadata", "deletionTimestamp"]),
            "1970-01-01T00:00:20Z"
        );
        let again = decide(&POD, &marked, &DeleteOptions::default(), NOW).unwrap();
        assert_eq!(again, DeleteAction::Wait);
        let DeleteAction::Mark(sooner) = decide(&POD, &marked, &grace(5), NOW).unwrap() else {
            panic!("expected an earlier deletion timestamp")
        };
        assert_eq!(
            sooner.text(&["metadata", "deletionTimestamp"]),
            "1970-01-01T00:00:05Z"
        );
        assert_eq!(
            decide(&POD, &marked, &grace(60), NOW).unwrap(),
            DeleteAction::Wait
        );
        assert_eq!(
            decide(&POD, &marked, &grace(0), NOW).unwrap(),
            DeleteAction::Remove
        );
        let unscheduled = pod(json!({}));
        let action = decide(&POD, &unscheduled, &DeleteOptions::default(), NOW).unwrap();
        assert_eq!(action, DeleteAction::Remove);
    }

    #[test]
    fn waits_for_finalizers() {
        let mut map = Object::new("v1", "ConfigMap", "a", "b");
        map.set(&["metadata", "finalizers"], json!(["example.com/x"]));
        let DeleteAction::Mark(mut marked) =
            decide(&CONFIG_MAP, &map, &DeleteOptions::default(), NOW).unwrap()
        else {
            panic!("expected the object to be marked for deletion")
        };
        assert!(!is_ready_for_removal(&CONFIG_MAP, &marked));
        assert_eq!(
            decide(&CONFIG_MAP, &marked, &DeleteOptions::default(), NOW).unwrap(),
            DeleteAction::Wait
        );
        marked.remove(&["metadata", "finalizers"]);
        assert!(is_ready_for_removal(&CONFIG_MAP, &marked));
        let orphan = DeleteOptions {
            propagation: Some(Propagation::Orphan),
            ..DeleteOptions::default()
        };
        map.remove(&["metadata", "finalizers"]);
        let DeleteAction::Mark(marked) = decide(&CONFIG_MAP, &map, &orphan, NOW).unwrap() else {
            panic!("expected the object to be marked for deletion")
        };
        assert_eq!(marked.finalizers(), ["orphan"]);
    }

    #[test]
    fn keeps_namespaces_until_they_are_empty() {
        let mut namespace = Object::new("v1", "Namespace", "", "a");
        namespace.set(&["spec", "finalizers"], json!(["kubernetes"]));
        let DeleteAction::Mark(marked) =
            decide(&NAMESPACE, &namespace, &DeleteOptions::default(), NOW).unwrap()
        else {
            panic!("expected the object to be marked for deletion")
        };
        assert_eq!(marked.text(&["status", "phase"]), "Terminating");
    }

    #[test]
    fn enforces_preconditions() {
        let mut map = Object::new("v1", "ConfigMap", "a", "b");
        map.set(&["metadata", "uid"], "u1");
        let other = DeleteOptions {
            uid: Some("u2".to_owned()),
            ..DeleteOptions::default()
        };
        let status = decide(&CONFIG_MAP, &map, &other, NOW).unwrap_err();
        assert_eq!(status.code(), 409);
    }
}
