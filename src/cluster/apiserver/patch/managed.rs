//! Field ownership in `metadata.managedFields`, and server-side apply.
//!
//! Every write records the fields that its field manager set. An apply states the manager's full intent: a
//! field that it omits is removed unless another manager owns it, and changing another manager's field is a
//! conflict. The rules follow `sigs.k8s.io/structured-merge-diff/merge` and
//! `k8s.io/apimachinery/pkg/util/managedfields`.

use orc_base::Time;
use serde_json::{Map, Value, json};

use crate::patch::fields::FieldSet;
use crate::patch::typed;
use orc_kube::WriteOptions;
use orc_kube::field::Cause;
use orc_kube::kind::{ObjectKind, Subresource};
use orc_kube::schema::Shape;
use orc_kube::{Object, format_time};
use orc_kube::{Reason, Result, Status};

/// The maximum number of `Update` entries. The oldest ones are merged into one.
const MAX_UPDATERS: usize = 10;
/// The manager name of the merged entry.
const ANCIENT_MANAGER: &str = "ancient-changes";
/// The maximum number of `managedFields` entries that are parsed.
const MAX_ENTRIES: usize = 500;
/// Fields that are never owned.
const UNOWNED_FIELDS: [&[&str]; 12] = [
    &["f:apiVersion"],
    &["f:kind"],
    &["f:metadata", "f:name"],
    &["f:metadata", "f:namespace"],
    &["f:metadata", "f:creationTimestamp"],
    &["f:metadata", "f:deletionTimestamp"],
    &["f:metadata", "f:deletionGracePeriodSeconds"],
    &["f:metadata", "f:selfLink"],
    &["f:metadata", "f:uid"],
    &["f:metadata", "f:generation"],
    &["f:metadata", "f:managedFields"],
    &["f:metadata", "f:resourceVersion"],
];
/// Structs that always exist in the Go types, so no manager counts as having added them.
const IMPLICIT_STRUCTS: [&[&str]; 9] = [
    &["metadata"],
    &["spec"],
    &["status"],
    &["spec", "template"],
    &["spec", "template", "metadata"],
    &["spec", "template", "spec"],
    &["spec", "strategy"],
    &["spec", "updateStrategy"],
    &["source"],
];

/// One entry of `managedFields`.
#[derive(Debug, Clone, PartialEq)]
struct ManagedFieldsEntry {
    manager: String,
    applied: bool,
    api_version: String,
    subresource: String,
    time: String,
    fields: FieldSet,
}

impl ManagedFieldsEntry {
    /// Whether both entries are for the same manager, operation and subresource.
    fn has_same_identity(&self, other: &Self) -> bool {
        self.manager == other.manager
            && self.applied == other.applied
            && self.subresource == other.subresource
            && (self.applied || self.api_version == other.api_version)
    }

    fn parse(value: &Value) -> Option<Self> {
        let text = |name: &str| value[name].as_str().unwrap_or_default().to_owned();
        let applied = match value["operation"].as_str()? {
            "Apply" => true,
            "Update" => false,
            _ => return None,
        };
        Some(Self {
            manager: text("manager"),
            applied,
            api_version: text("apiVersion"),
            subresource: text("subresource"),
            time: text("time"),
            fields: FieldSet::from_json(&value["fieldsV1"])?,
        })
    }

    fn to_json(&self) -> Value {
        let mut value = json!({
            "manager": self.manager,
            "operation": if self.applied { "Apply" } else { "Update" },
            "apiVersion": self.api_version,
            "fieldsType": "FieldsV1",
        });
        value["fieldsV1"] = self.fields.to_json();
        if !self.time.is_empty() {
            value["time"] = self.time.as_str().into();
        }
        if !self.subresource.is_empty() {
            value["subresource"] = self.subresource.as_str().into();
        }
        value
    }

    /// Describes the manager in a conflict message.
    fn describe(&self) -> String {
        let mut text = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            text += &format!(" with subresource {:?}", self.subresource);
        }
        if !self.applied {
            text += &format!(" using {}", self.api_version);
            if !self.time.is_empty() {
                text += &format!(" at {}", self.time);
            }
        }
        text
    }
}

/// Updates the `managedFields` of `new` after a write other than an apply: `manager` owns the fields that
/// differ from `live`.
pub(crate) fn track(
    (kind, shape): (&ObjectKind, &Shape),
    live: &Object,
    new: &mut Object,
    manager: &str,
    subresource: Option<&str>,
    now: Time,
) {
    let (mut managers, reset) = match new.remove(&["metadata", "managedFields"]) {
        Some(submitted) if is_reset(&submitted) => (Vec::new(), true),
        Some(submitted) => (read(&submitted).unwrap_or_else(|| entries(live)), false),
        None => (entries(live), false),
    };
    let (old_value, new_value) = (
        without_managed_fields(live, Some(new)),
        without_managed_fields(new, None),
    );
    let mut difference = typed::compare(shape, &old_value, &new_value);
    for changed in [
        &mut difference.added,
        &mut difference.removed,
        &mut difference.modified,
    ] {
        strip_unowned(changed);
    }
    if !difference.is_empty() && !reset {
        let mut entry = ManagedFieldsEntry {
            manager: match manager {
                "" => "unknown".to_owned(),
                manager => manager.to_owned(),
            },
            applied: false,
            api_version: kind.api_version(),
            subresource: subresource.unwrap_or_default().to_owned(),
            time: format_time(now),
            fields: FieldSet::default(),
        };
        let changed = difference.modified.union(&difference.added);
        for other in &mut managers {
            let lost = match other.has_same_identity(&entry) {
                true => difference.removed.clone(),
                false => difference.removed.clone().union(&changed),
            };
            other.fields = other.fields.difference(&lost);
        }
        let index = managers
            .iter()
            .position(|other| other.has_same_identity(&entry));
        if let Some(index) = index {
            entry.fields = managers.remove(index).fields;
        }
        entry.fields = entry.fields.union(&changed);
        managers.push(entry);
    }
    set_entries(new, managers);
}

/// Performs a server-side apply and updates `managedFields`. Fails with 409 if it would change a field that
/// another manager owns, unless forced.
pub(crate) fn apply(
    (kind, shape): (&ObjectKind, &Shape),
    live: Option<&Object>,
    config: &Object,
    options: &WriteOptions,
    subresource: Option<&str>,
    now: Time,
) -> Result<Object> {
    if !config.list(&["metadata", "managedFields"]).is_empty() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    let empty = Object::default();
    let managers = entries(live.unwrap_or(&empty));
    let live_value = match live {
        Some(live) => without_managed_fields(live, None),
        None => without_managed_fields(&empty, Some(config)),
    };
    let config_value = without_managed_fields(config, None);
    let mut fields = typed::fields(shape, &config_value);
    strip_unowned(&mut fields);
    restrict_to_subresource(kind, subresource, &mut fields);
    let mut entry = ManagedFieldsEntry {
        manager: options.manager.clone(),
        applied: true,
        api_version: kind.api_version(),
        subresource: subresource.unwrap_or_default().to_owned(),
        time: format_time(now),
        fields,
    };
    let previous = managers
        .iter()
        .find(|other| other.has_same_identity(&entry))
        .cloned();
    let mut others: Vec<ManagedFieldsEntry> = managers
        .iter()
        .filter(|other| !other.has_same_identity(&entry))
        .cloned()
        .collect();
    let merged = typed::merge(shape, &live_value, &config_value);
    let merged = match &previous {
        // Merging again restores a list that the manager applies as empty.
        Some(previous) => {
            let pruned = prune(shape, &merged, &others, &entry, &previous.fields);
            typed::merge(shape, &pruned, &config_value)
        }
        None => merged,
    };
    let mut difference = typed::compare(shape, &live_value, &merged);
    strip_unowned(&mut difference.added);
    strip_unowned(&mut difference.modified);
    strip_unowned(&mut difference.removed);
    let set = difference.modified.clone().union(&difference.added);
    let conflicts: Vec<(ManagedFieldsEntry, Vec<String>)> = others
        .iter()
        .map(|other| (other.clone(), other.fields.intersection(&set).paths()))
        .filter(|(_, paths)| !paths.is_empty())
        .collect();
    if !conflicts.is_empty() && !options.force {
        return Err(conflict(&conflicts));
    }
    let lost = set.union(&difference.removed);
    for other in &mut others {
        other.fields = other.fields.difference(&lost);
    }
    if let Some(previous) = previous
        && previous.fields == entry.fields
        && difference.modified.is_empty()
        && difference.added.is_empty()
        && difference.removed.is_empty()
    {
        entry.time = previous.time;
    }
    others.push(entry);
    let mut object = Object::from_value(merged)?;
    for field in ["resourceVersion", "uid"] {
        if let Some(value) = config.at(&["metadata", field]) {
            object.set(&["metadata", field], value.clone());
        }
    }
    set_entries(&mut object, others);
    Ok(object)
}

/// Applying a zero value, which is not stored, must not count as a change.
pub(crate) fn keep_times_if_unchanged(new: &mut Object, old: &Object) {
    let without_times = |object: &Object| {
        let (mut rest, path) = (object.clone(), ["metadata", "managedFields"]);
        rest.remove(&path);
        let entry = |entry: &Value| {
            [
                "manager",
                "operation",
                "subresource",
                "apiVersion",
                "fieldsV1",
            ]
            .map(|key| entry[key].to_string())
        };
        (
            rest,
            std::collections::BTreeSet::from_iter(object.list(&path).iter().map(entry)),
        )
    };
    if without_times(new) == without_times(old) {
        new.clone_from(old);
    }
}

/// Removes the fields that the manager applied before, omits now, and that no other manager owns.
fn prune(
    shape: &Shape,
    merged: &Value,
    others: &[ManagedFieldsEntry],
    entry: &ManagedFieldsEntry,
    previous: &FieldSet,
) -> Value {
    let with_parents = |set: &FieldSet| typed::with_parents(shape, set);
    let entries = || others.iter().chain([entry]);
    // A struct or map that a manager applies as empty, such as `emptyDir: {}`, outlives its last field.
    let applied = entries()
        .filter(|entry| entry.applied)
        .fold(FieldSet::default(), |set, entry| set.union(&entry.fields));
    let without = |fields: &FieldSet| typed::without(shape, merged, fields, &applied);
    let mut owned = entries().fold(FieldSet::default(), |set, entry| set.union(&entry.fields));
    // No manager owns these, but they keep `metadata` from being removed with its last owned field.
    for path in UNOWNED_FIELDS {
        owned.insert(&Vec::from_iter(path.iter().map(ToString::to_string)));
    }
    let in_merged = with_parents(&typed::fields(shape, merged));
    let in_removed = with_parents(&typed::fields(shape, &without(&with_parents(previous))));
    let removable = in_merged.difference(&in_removed.union(&with_parents(&owned)));
    let in_owned = with_parents(&typed::fields(shape, &without(&removable)));
    let removable = in_merged
        .difference(&in_owned)
        .intersection(&with_parents(previous));
    without(&removable)
}

/// Removes the fields that belong to another subresource.
fn restrict_to_subresource(kind: &ObjectKind, subresource: Option<&str>, fields: &mut FieldSet) {
    match subresource {
        None if kind.has_subresource(Subresource::Status) => fields.remove(&["f:status"]),
        Some("status") => fields.children.retain(|step, _| step == "f:status"),
        _ => {}
    }
}

fn conflict(conflicts: &[(ManagedFieldsEntry, Vec<String>)]) -> Status {
    let mut causes = Vec::new();
    for (entry, paths) in conflicts {
        for path in paths {
            causes.push(Cause {
                reason: "FieldManagerConflict",
                field: path.clone(),
                message: format!("conflict with {}", entry.describe()),
            });
        }
    }
    let message = match causes.as_slice() {
        [cause] => format!(
            "Apply failed with 1 conflict: {}: {}",
            cause.message, cause.field
        ),
        all_causes => {
            let mut lines = vec![format!("Apply failed with {} conflicts:", all_causes.len())];
            for (index, (entry, paths)) in conflicts.iter().enumerate() {
                let text = format!("conflicts with {}:", entry.describe());
                match index {
                    0 => lines[0] += &format!(" {text}"),
                    _ => lines.push(text),
                }
                lines.extend(paths.iter().map(|path| format!("- {path}")));
            }
            lines.join("\n")
        }
    };
    Status::new(Reason::Conflict, message).with_causes(causes)
}

/// The object without `managedFields`. Those `IMPLICIT_STRUCTS` that `counterpart` has are added, so that
/// they do not appear in a diff.
fn without_managed_fields(object: &Object, counterpart: Option<&Object>) -> Value {
    let mut object = object.clone();
    object.remove(&["metadata", "managedFields"]);
    for path in IMPLICIT_STRUCTS {
        let other = counterpart.and_then(|counterpart| counterpart.at(path));
        if object.at(path).is_none() && other.is_some_and(Value::is_object) {
            object.set(path, Map::new());
        }
    }
    object.into_value()
}

fn strip_unowned(set: &mut FieldSet) {
    for path in UNOWNED_FIELDS {
        set.remove(path);
    }
    // An update that only touches `metadata` itself owns nothing.
    set.member = false;
}

fn entries(object: &Object) -> Vec<ManagedFieldsEntry> {
    object
        .at(&["metadata", "managedFields"])
        .and_then(read)
        .unwrap_or_default()
}

fn read(value: &Value) -> Option<Vec<ManagedFieldsEntry>> {
    let list = value.as_array().filter(|list| list.len() <= MAX_ENTRIES)?;
    list.iter().map(ManagedFieldsEntry::parse).collect()
}

/// `[]` and `[{}]` request that all ownership be cleared.
fn is_reset(value: &Value) -> bool {
    let empty = |entry: &Value| entry.as_object().is_some_and(Map::is_empty);
    value.as_array().is_some_and(|list| list.iter().all(empty))
}

/// Writes the entries in kube-apiserver's order: applies first, then by time and manager name.
fn set_entries(object: &mut Object, mut entries: Vec<ManagedFieldsEntry>) {
    entries.retain(|entry| !entry.fields.is_empty());
    entries.sort_by(|a, b| {
        let key = |entry: &ManagedFieldsEntry| {
            (
                !entry.applied,
                entry.time.clone(),
                entry.manager.clone(),
                entry.api_version.clone(),
                entry.subresource.clone(),
            )
        };
        key(a).cmp(&key(b))
    });
    cap_updaters(&mut entries);
    match entries.is_empty() {
        true => {
            object.remove(&["metadata", "managedFields"]);
        }
        false => {
            let list: Vec<Value> = entries.iter().map(ManagedFieldsEntry::to_json).collect();
            object.set(&["metadata", "managedFields"], list);
        }
    }
}

/// Merges the oldest `Update` entries into one if there are too many.
fn cap_updaters(entries: &mut Vec<ManagedFieldsEntry>) {
    let count = entries.iter().filter(|entry| !entry.applied).count();
    if count <= MAX_UPDATERS {
        return;
    }
    let first = entries
        .iter()
        .position(|entry| !entry.applied)
        .unwrap_or_default();
    let old: Vec<ManagedFieldsEntry> = entries
        .drain(first..=first + (count - MAX_UPDATERS))
        .collect();
    let mut ancient = old[0].clone();
    ancient.manager = ANCIENT_MANAGER.to_owned();
    ancient.subresource = String::new();
    for entry in old {
        ancient.fields = std::mem::take(&mut ancient.fields).union(&entry.fields);
        ancient.time = entry.time;
    }
    entries.insert(first, ancient);
}
