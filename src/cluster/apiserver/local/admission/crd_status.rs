//! Sets the status of a CustomResourceDefinition during the write, so that its kind is served from the next
//! request on.

use async_trait::async_trait;
use orc_kube::custom::{MAX_INTERNED, can_intern, has_condition};
use orc_kube::json::{strings, text};
use orc_kube::kinds::{CRD, KINDS};
use orc_kube::{Object, Result};
use serde_json::{Value, json};

use crate::local::admission::request::{Plugin, Request};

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
        let conflict = claimed_names(&names).find(|name| {
            others
                .iter()
                .flat_map(claimed_names)
                .any(|other| other == *name)
        });
        if let Some(name) = conflict {
            let message = format!("{name:?} is already in use");
            if has_condition(definition.get(&["status"]), "Established") {
                return request.forbid(definition, &message);
            }
            set_condition(
                definition,
                ["NamesAccepted", "False", "NameConflict", &message],
            );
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
        Ok(())
    }
}

fn claimed_names(names: &Value) -> impl Iterator<Item = &str> {
    let single = ["plural", "singular", "kind", "listKind"].map(|field| text(names, field));
    single
        .into_iter()
        .chain(strings(names, "shortNames"))
        .filter(|name| !name.is_empty())
}

fn set_condition(definition: &mut Object, [name, status, reason, message]: [&str; 4]) {
    let time = definition.get(&["metadata", "creationTimestamp"]);
    let condition = json!({ "type": name, "status": status, "reason": reason, "message": message, "lastTransitionTime": time });
    let mut conditions = definition.list(&["status", "conditions"]).to_vec();
    match conditions.iter_mut().find(|old| old["type"] == name) {
        Some(old) => *old = condition,
        None => conditions.push(condition),
    }
    definition.set(&["status", "conditions"], conditions);
}
