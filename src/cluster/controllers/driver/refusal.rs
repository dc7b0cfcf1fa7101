//! Reports a creation or deletion that the API refused, as an Event of the reconciled object.
//!
//! The reasons and messages are those of the Kubernetes controller for that object's kind.

use orc_base::{Error, Kind};
use orc_kube::Status;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, EventSpec};
use orc_reconcile::reference::Ref;

/// A write that only the user can make succeed: admission or validation rejected it, or a webhook is broken.
#[derive(Debug)]
pub(crate) struct Refusal {
    target: Ref,
    is_deletion: bool,
    pub(crate) message: String,
}

impl Refusal {
    /// `None` for other actions and errors, and in a namespace that is being deleted.
    pub(crate) fn new(action: &Action, status: &Status) -> Option<Self> {
        let is_deletion = match action {
            Action::Create { .. } => false,
            Action::Delete { .. } => true,
            _ => return None,
        };
        let kind = Error::from(status.clone()).kind();
        let mut causes = status.causes().iter();
        let is_reported = matches!(kind, Kind::Denied | Kind::Invalid | Kind::Internal)
            && !causes.any(|cause| cause.reason == "NamespaceTerminating");
        is_reported.then(|| Self {
            target: action.target().clone(),
            is_deletion,
            message: status.message().to_owned(),
        })
    }

    pub(crate) fn event(&self, owner_ref: &Ref, owner: &impl ResourceExt) -> Option<EventSpec> {
        let (target, error) = (&self.target, &self.message);
        let (set, name) = (&owner_ref.name, &target.name);
        let (mut reason, verb, gerund) = if self.is_deletion {
            ("FailedDelete", "Delete", "deleting")
        } else {
            ("FailedCreate", "Create", "creating")
        };
        let message = match (owner_ref.kind.name, target.kind.name, self.is_deletion) {
            ("ReplicaSet" | "ReplicationController" | "DaemonSet" | "Job", "Pod", _) => {
                format!("Error {gerund}: {error}")
            }
            ("StatefulSet", "Pod", _) => {
                format!("{verb} Pod {name} in StatefulSet {set} failed error: {error}")
            }
            ("StatefulSet", "PersistentVolumeClaim", false) => {
                let ordinal = name.rsplit('-').next().unwrap_or_default();
                format!(
                    "Create Claim {name} for Pod {set}-{ordinal} in StatefulSet {set} failed error: {error}"
                )
            }
            ("CronJob", "Job", _) => format!("Error {gerund} job: {error}"),
            ("Deployment", "ReplicaSet", false) => {
                reason = "ReplicaSetCreateError";
                format!("Failed to create new replica set \"{name}\": {error}")
            }
            (.., false) => format!("create {target}: {error}"),
            (.., true) => return None,
        };
        Some(EventSpec::warning(owner_ref, owner, reason, message))
    }
}

#[cfg(test)]
mod tests {
    use orc_kube::Reason;
    use orc_reconcile::fake::{cache, reference};
    use serde_json::{Value, json};

    use super::*;

    fn report(owner: &str, write: &str, status: &Status) -> Option<String> {
        let (verb, target) = write.split_once(' ').unwrap();
        let (cache, owner, target) = (cache(owner), reference(owner), reference(target));
        let metadata = &**cache.metadata(&owner).unwrap();
        let action = match verb {
            "create" => Action::Create {
                target,
                object: Value::Null,
            },
            "delete" => Action::delete(target, metadata),
            _ => Action::patch(target, metadata, Value::Null),
        };
        let event = Refusal::new(&action, status)?.event(&owner, metadata)?;
        assert!(event.warning);
        Some(format!("{}: {}", event.reason, event.message))
    }

    #[test]
    fn reports_refused_writes() {
        let denied = Status::new(Reason::Forbidden, "no");
        for owner in ["rs n/a", "rc n/a", "ds n/a", "job n/a"] {
            let report = |write| report(owner, write, &denied).unwrap();
            assert_eq!(report("create pod n/p"), "FailedCreate: Error creating: no");
            assert_eq!(report("delete pod n/p"), "FailedDelete: Error deleting: no");
        }
        for (owner, write, expected) in [
            (
                "sts n/db",
                "create pod n/db-0",
                "FailedCreate: Create Pod db-0 in StatefulSet db failed error: no",
            ),
            (
                "sts n/db",
                "delete pod n/db-0",
                "FailedDelete: Delete Pod db-0 in StatefulSet db failed error: no",
            ),
            (
                "sts n/db",
                "create pvc n/data-db-2",
                "FailedCreate: Create Claim data-db-2 for Pod db-2 in StatefulSet db failed error: no",
            ),
            (
                "cj n/c",
                "create job n/c-1",
                "FailedCreate: Error creating job: no",
            ),
            (
                "cj n/c",
                "delete job n/c-1",
                "FailedDelete: Error deleting job: no",
            ),
            (
                "deploy n/web",
                "create rs n/web-x",
                r#"ReplicaSetCreateError: Failed to create new replica set "web-x": no"#,
            ),
            (
                "svc n/web",
                "create ep n/web",
                "FailedCreate: create Endpoints n/web: no",
            ),
        ] {
            assert_eq!(report(owner, write, &denied).as_deref(), Some(expected));
        }
    }

    #[test]
    fn other_failures_are_not_reported() {
        let closing = json!({
            "kind": "Status", "reason": "Forbidden", "message": "no",
            "details": { "causes": [{ "reason": "NamespaceTerminating" }] },
        });
        for (write, status) in [
            ("create pod n/p", Status::from_json(&closing, 403)),
            ("create pod n/p", Status::new(Reason::Timeout, "late")),
            ("patch pod n/p", Status::new(Reason::Forbidden, "no")),
        ] {
            assert_eq!(report("rs n/a", write, &status), None, "{status:?}");
        }
    }
}
