//! The desired replica counts of custom objects, as their `scale` subresource reports them.
//!
//! A definition can change the field that holds the count while its objects stay unchanged. So all integers of
//! each `spec` are kept, and the field is chosen on reading.

use std::collections::BTreeMap;

use orc_kube::json::{items, text};
use serde_json::Value;

use crate::reference::{Kind, Ref};

#[derive(Debug, Default)]
pub struct CustomScales {
    /// `specReplicasPath` of each version that has one.
    paths: BTreeMap<Kind, Vec<String>>,
    /// By path, such as `.spec.replicas`.
    integers: BTreeMap<Ref, BTreeMap<String, i32>>,
}

impl CustomScales {
    pub fn has_scale(&self, kind: Kind) -> bool {
        self.paths.get(&kind).is_some_and(|paths| !paths.is_empty())
    }

    /// `None` if the kind has no `scale` subresource, or the object lacks the field.
    pub fn replicas(&self, target: &Ref) -> Option<i32> {
        let integers = self.integers.get(target)?;
        let mut paths = self.paths.get(&target.kind)?.iter();
        paths.find_map(|path| integers.get(path).copied())
    }

    /// `spec` is that of the kind's CustomResourceDefinition.
    pub(crate) fn define(&mut self, kind: Kind, spec: &Value) {
        let paths = items(spec, "versions")
            .iter()
            .map(|version| text(&version["subresources"]["scale"], "specReplicasPath"))
            .filter(|path| !path.is_empty());
        self.paths.insert(kind, paths.map(str::to_owned).collect());
    }

    pub(crate) fn store(&mut self, target: &Ref, object: Option<&Value>) {
        let mut integers = BTreeMap::new();
        if let Some(object) = object {
            collect_integers(".spec".to_owned(), &object["spec"], &mut integers);
        }
        if integers.is_empty() {
            self.integers.remove(target);
        } else {
            self.integers.insert(target.clone(), integers);
        }
    }
}

/// Lists are skipped, because the path cannot have an index.
fn collect_integers(path: String, value: &Value, found: &mut BTreeMap<String, i32>) {
    if let Some(fields) = value.as_object() {
        for (name, value) in fields {
            collect_integers(format!("{path}.{name}"), value, found);
        }
    } else if let Some(integer) = value.as_i64().and_then(|number| number.try_into().ok()) {
        found.insert(path, integer);
    }
}
