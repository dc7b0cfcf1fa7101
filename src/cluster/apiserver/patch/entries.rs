//! The entries of `metadata.managedFields`: how they are read, written, limited and named in a conflict.

use orc_kube::field::Cause;
use orc_kube::json::text;
use orc_kube::{Object, ObjectKind, Reason, Status};
use serde_json::{Value, json};

use crate::patch::fields::FieldSet;

pub(crate) const MANAGED_FIELDS: &[&str] = &["metadata", "managedFields"];
/// The maximum number of `Update` entries. The oldest ones are merged.
const MAX_UPDATERS: usize = 10;
/// The manager name of a merged entry.
const ANCIENT_MANAGER: &str = "ancient-changes";
/// The maximum number of entries that are parsed.
const MAX_ENTRIES: usize = 500;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Entry {
    pub(crate) manager: String,
    pub(crate) applied: bool,
    /// The version in which `fields` are named.
    pub(crate) api_version: String,
    pub(crate) subresource: String,
    /// When the manager last changed the object. Empty if it never did.
    pub(crate) time: String,
    pub(crate) fields: FieldSet,
}

impl Entry {
    /// A manager has one entry for its applies to a subresource, and one for its updates in each version.
    pub(crate) fn has_same_identity(&self, other: &Self) -> bool {
        self.manager == other.manager
            && self.applied == other.applied
            && self.subresource == other.subresource
            && (self.applied || self.api_version == other.api_version)
    }

    fn parse(value: &Value) -> Option<Self> {
        let applied = match text(value, "operation") {
            "Apply" => true,
            "Update" => false,
            _ => return None,
        };
        if text(value, "apiVersion").is_empty() || value["fieldsType"] != "FieldsV1" {
            return None;
        }
        Some(Self {
            manager: text(value, "manager").to_owned(),
            applied,
            api_version: text(value, "apiVersion").to_owned(),
            subresource: text(value, "subresource").to_owned(),
            time: text(value, "time").to_owned(),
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
        }
        text
    }

    /// kube-apiserver's order: applies first, then by time and manager name.
    fn order(&self) -> impl Ord + use<'_> {
        let names = [&self.manager, &self.api_version, &self.subresource];
        (!self.applied, &self.time, names)
    }
}

/// An object's entries; none if any is malformed.
pub(crate) fn read(object: &Object) -> Vec<Entry> {
    let list = Some(object.list(MANAGED_FIELDS)).filter(|list| list.len() <= MAX_ENTRIES);
    let entries = list.and_then(|list| list.iter().map(Entry::parse).collect());
    entries.unwrap_or_default()
}

/// The entries that an update starts from. A client can replace them, or clear them with `[{}]`. `[]` clears only
/// those of a built-in kind.
pub(crate) fn read_submitted(kind: &ObjectKind, submitted: &Object, live: &Object) -> Vec<Entry> {
    let sent = submitted.get(MANAGED_FIELDS);
    if *sent == json!([]) && !kind.custom || *sent == json!([{}]) {
        return Vec::new();
    }
    let entries = read(submitted);
    if entries.is_empty() {
        read(live)
    } else {
        entries
    }
}

pub(crate) fn write(object: &mut Object, mut entries: Vec<Entry>) {
    entries.retain(|entry| !entry.fields.is_empty());
    entries.sort_by(|a, b| a.order().cmp(&b.order()));
    if entries.is_empty() {
        object.remove(MANAGED_FIELDS);
    } else {
        object.set(
            MANAGED_FIELDS,
            Value::from_iter(entries.iter().map(Entry::to_json)),
        );
    }
}

/// Removes the entry with this identity.
pub(crate) fn take(entries: &mut Vec<Entry>, identity: &Entry) -> Option<Entry> {
    let index = entries
        .iter()
        .position(|entry| entry.has_same_identity(identity))?;
    Some(entries.remove(index))
}

/// While there are too many `Update` entries, merges the oldest two that have the same version.
pub(crate) fn limit_updaters(entries: &mut Vec<Entry>) {
    entries.retain(|entry| !entry.fields.is_empty());
    while entries.iter().filter(|entry| !entry.applied).count() > MAX_UPDATERS {
        entries.sort_by(|a, b| a.order().cmp(&b.order()));
        let pair = entries.iter().enumerate().find_map(|(newer, entry)| {
            let is_alike = |other: &Entry| !other.applied && other.api_version == entry.api_version;
            Some((entries[..newer].iter().position(is_alike)?, newer))
        });
        let Some((older, newer)) = pair else {
            return;
        };
        let mut ancient = entries.remove(newer);
        ANCIENT_MANAGER.clone_into(&mut ancient.manager);
        ancient.subresource.clear();
        ancient.fields = ancient.fields.union(&entries.remove(older).fields);
        if let Some(existing) = take(entries, &ancient) {
            ancient.fields = ancient.fields.union(&existing.fields);
        }
        entries.push(ancient);
    }
}

/// A write that changes nothing but the times of entries is no write. That is so if it applies a value that is
/// stored in another form, such as zero.
pub(crate) fn keep_times_if_unchanged(new: &mut Object, old: &Object) {
    let mut content = new.as_map().iter().filter(|(key, _)| *key != "metadata");
    if content.any(|(key, value)| old.as_map().get(key) != Some(value)) {
        return;
    }
    let without_times = |object: &Object| {
        let (mut object, mut entries) = (object.clone(), read(object));
        for entry in &mut entries {
            entry.time.clear();
        }
        write(&mut object, entries);
        object
    };
    if new != old && without_times(new) == without_times(old) {
        new.clone_from(old);
    }
}

/// The error for an apply that would change the fields of these entries.
pub(crate) fn conflict(mut conflicts: Vec<Entry>) -> Status {
    conflicts.sort_by_key(|entry| {
        let version = (!entry.applied).then(|| entry.api_version.clone());
        let subresource = (entry.subresource.is_empty(), entry.subresource.clone());
        (entry.manager.clone(), version, subresource)
    });
    let (mut causes, mut lines) = (Vec::new(), Vec::new());
    for entry in conflicts {
        lines.push(format!("conflicts with {}:", entry.describe()));
        for path in entry.fields.paths() {
            lines.push(format!("- {path}"));
            causes.push(Cause {
                reason: "FieldManagerConflict",
                field: path,
                message: format!("conflict with {}", entry.describe()),
            });
        }
    }
    let message = match &causes[..] {
        [cause] => format!(
            "Apply failed with 1 conflict: {}: {}",
            cause.message, cause.field
        ),
        all => format!(
            "Apply failed with {} conflicts: {}",
            all.len(),
            lines.join("\n")
        ),
    };
    Status::new(Reason::Conflict, message).with_causes(causes)
}
