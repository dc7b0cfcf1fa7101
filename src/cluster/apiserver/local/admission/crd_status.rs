//! Sets the status of a CustomResourceDefinition during the write, so that its kind is served from the next
//! request on.

use async_trait::async_trait;
use orc_kube::custom::{MAX_INTERNED, can_intern, has_condition};
use orc_kube::field::{Causes, Path};
use orc_kube::json::strings;
use orc_kube::kinds::{CRD, KINDS};
use orc_kube::{Object, Result, Status, WriteOptions};
use serde_json::{Value, json};

use crate::local::admission::request::{Plugin, Request};

const APPROVED: &str = "api-approved.kubernetes.io";

pub(super) struct CrdStatus;

#[async_trait]
impl Plugin for CrdStatus {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind == &CRD && request.subresource.is_empty()
    }

    async fn mutate(&self, request: &Request<'_>, definition: &mut Object) -> Result<()> {
        if !can_intern(definition.get(&["spec"])) {
            let message = format!(
                "a manager can load {MAX_INTERNED} versions of custom kinds: delete unused definitions, and run `orc daemon restart` on the managers"
            );
            return request.forbid(definition, &message);
        }
        let (group, names) = (
            definition.text(&["spec", "group"]),
            definition.get(&["spec", "names"]).clone(),
        );
        let built_in = KINDS.iter().filter(|kind| kind.group == group);
        let mut others: Vec<Value> = built_in
            .map(|kind| json!({ "plural": kind.plural, "kind": kind.kind }))
            .collect();
        for other in request.cluster.definitions().await? {
            if other.is_established
                && other.storage_version().kind.group == group
                && other.names["plural"] != names["plural"]
            {
                others.push(other.names.clone());
            }
        }
        if let Some((reason, name)) = name_conflict(&names, &others) {
            let message = format!("{name:?} is already in use");
            if has_condition(definition.get(&["status"]), "Established") {
                return request.forbid(definition, &message);
            }
            set_condition(definition, ["NamesAccepted", "False", reason, &message]);
            set_condition(
                definition,
                [
                    "Established",
                    "False",
                    "NotAccepted",
                    "not all names are accepted",
                ],
            );
            definition.set_default(
                &["status", "acceptedNames"],
                json!({ "kind": "", "plural": "" }),
            );
        } else {
            set_condition(
                definition,
                ["NamesAccepted", "True", "NoConflicts", "no conflicts found"],
            );
            set_condition(
                definition,
                [
                    "Established",
                    "True",
                    "InitialNamesAccepted",
                    "the initial names have been accepted",
                ],
            );
            definition.set(&["status", "acceptedNames"], names.clone());
        }
        let mut stored = definition.list(&["status", "storedVersions"]).to_vec();
        let storage = definition
            .list(&["spec", "versions"])
            .iter()
            .find(|version| version["storage"] == true);
        stored.extend(
            storage
                .map(|version| version["name"].clone())
                .filter(|name| !stored.contains(name)),
        );
        definition.set(&["status", "storedVersions"], stored);
        if let Some([status, reason, message]) = approval(definition) {
            set_condition(
                definition,
                [
                    "KubernetesAPIApprovalPolicyConformant",
                    status,
                    reason,
                    message,
                ],
            );
        }
        definition.set(&["status", "observedGeneration"], definition.generation());
        Ok(())
    }

    async fn validate(&self, request: &Request<'_>, definition: &Object) -> Result<()> {
        let (mut causes, path) = (
            Causes::default(),
            Path::new("metadata.annotations").key(APPROVED),
        );
        let is_restore = request.options.manager == WriteOptions::RESTORE_MANAGER;
        match approval(definition) {
            state if is_restore || state == request.old.and_then(approval) => {}
            Some([_, "MissingAnnotation", message]) => causes.required(&path, message),
            Some([_, "InvalidAnnotation", message]) => {
                causes.invalid(&path, definition.annotation(APPROVED), message);
            }
            _ => {}
        }
        Status::check(&CRD, definition.name(), causes)
    }
}

/// For a group of the Kubernetes project, the status, reason and message of the approval condition.
fn approval(definition: &Object) -> Option<[&'static str; 3]> {
    let group = format!(".{}", definition.text(&["spec", "group"]));
    if !group.ends_with(".k8s.io") && !group.ends_with(".kubernetes.io") {
        return None;
    }
    let needed = "protected groups must have approval annotation \"api-approved.kubernetes.io\" with either a URL or a reason starting with \"unapproved\"";
    Some(match definition.annotation(APPROVED).unwrap_or_default() {
        "" => ["False", "MissingAnnotation", needed],
        value if value.starts_with("unapproved") => {
            ["False", "UnapprovedAnnotation", "not approved"]
        }
        value if reqwest::Url::parse(value).is_ok_and(|url| url.has_host()) => {
            ["True", "ApprovedAnnotation", "approved"]
        }
        _ => ["False", "InvalidAnnotation", needed],
    })
}

/// The reason and the name, if one of `others` has one of the names. Resources and kinds are separate.
fn name_conflict<'n>(names: &'n Value, others: &[Value]) -> Option<(&'static str, &'n str)> {
    fn values<'v>(names: &'v Value, field: &str) -> impl Iterator<Item = &'v str> + use<'v> {
        strings(names, field).chain(names[field].as_str())
    }
    let (resources, kinds) = (
        &["plural", "singular", "shortNames"][..],
        &["kind", "listKind"][..],
    );
    let checks = [
        ("listKind", "ListKindConflict", kinds),
        ("kind", "KindConflict", kinds),
        ("shortNames", "ShortNamesConflict", resources),
        ("singular", "SingularConflict", resources),
        ("plural", "PluralConflict", resources),
    ];
    checks.into_iter().find_map(|(field, reason, rivals)| {
        let is_taken = |name: &&str| {
            others.iter().any(|other| {
                rivals
                    .iter()
                    .any(|rival| values(other, rival).any(|taken| taken == *name))
            })
        };
        Some((reason, values(names, field).find(is_taken)?))
    })
}

fn set_condition(definition: &mut Object, [name, status, reason, message]: [&str; 4]) {
    let time = definition.get(&["metadata", "creationTimestamp"]);
    let condition = json!({ "type": name, "status": status, "reason": reason, "message": message, "lastTransitionTime": time, "observedGeneration": definition.generation() });
    let mut conditions = definition.list(&["status", "conditions"]).to_vec();
    match conditions.iter_mut().find(|old| old["type"] == name) {
        Some(old) => *old = condition,
        None => conditions.push(condition),
    }
    definition.set(&["status", "conditions"], conditions);
}
