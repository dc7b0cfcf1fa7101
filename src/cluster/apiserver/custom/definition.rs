//! A decoded CustomResourceDefinition.
//!
//! Schemas can be megabytes in size, so each is compiled only when an object of its version is first used.

use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use orc_base::Result;
use orc_kube::custom::{has_condition, versions};
use orc_kube::field::{Causes, Path};
use orc_kube::json::{items, text};
use orc_kube::schema::Shape;
use orc_kube::{Object, ObjectKind};
use orc_store::Entry;
use ring::digest::{Digest, SHA256, digest};
use serde_json::Value;

use crate::custom::columns::Columns;
use crate::custom::validate::Validator;
use crate::custom::{embedded, rules, schema};

/// After these errors, rules cannot rely on the types, fields and sizes that the schema promises.
const BLOCKS_RULES: [&str; 5] = [
    "FieldValueNotSupported",
    "FieldValueRequired",
    "FieldValueTooLong",
    "FieldValueTooMany",
    "FieldValueTypeInvalid",
];

pub(crate) struct Definition {
    pub(crate) entry: Entry,
    pub(crate) digest: Digest,
    pub(crate) names: Value,
    pub(crate) conversion: Value,
    pub(crate) is_established: bool,
    pub(crate) is_terminating: bool,
    pub(crate) versions: Vec<Arc<Version>>,
}

pub(crate) struct Version {
    pub(crate) kind: &'static ObjectKind,
    pub(crate) list_kind: String,
    pub(crate) is_served: bool,
    pub(crate) is_storage: bool,
    /// The warning for clients, if the version is deprecated.
    pub(crate) deprecation: Option<String>,
    /// `subresources.scale`.
    pub(crate) scale: Value,
    pub(crate) columns: Columns,
    /// The stored definition, and this version's index in `spec.versions`.
    source: (Bytes, usize),
    compiled: OnceLock<Compiled>,
}

struct Compiled {
    schema: Value,
    shape: Shape,
    validator: Validator,
    has_rules: bool,
    has_embedded: bool,
}

impl Definition {
    pub(super) fn decode(entry: Entry) -> Result<Self> {
        let object = Object::from_stored(&entry.value, entry.modified)?;
        let spec = object.get(&["spec"]);
        let version = |(index, declared): (usize, orc_kube::custom::Version<'_>)| {
            let (kind, spec) = (declared.kind, declared.spec);
            let warning = spec["deprecationWarning"].as_str().map(str::to_owned);
            Arc::new(Version {
                kind,
                list_kind: object.text(&["spec", "names", "listKind"]).to_owned(),
                is_served: spec["served"] == true,
                is_storage: spec["storage"] == true,
                deprecation: (spec["deprecated"] == true).then(|| {
                    warning.unwrap_or_else(|| default_deprecation(object.get(&["spec"]), kind))
                }),
                scale: spec["subresources"]["scale"].clone(),
                columns: Columns::from_version(spec),
                source: (entry.value.clone(), index),
                compiled: OnceLock::new(),
            })
        };
        Ok(Self {
            digest: digest(&SHA256, &entry.value),
            names: spec["names"].clone(),
            conversion: spec["conversion"].clone(),
            is_established: has_condition(object.get(&["status"]), "Established"),
            is_terminating: object.is_being_deleted(),
            versions: versions(spec).enumerate().map(version).collect(),
            entry,
        })
    }

    pub(crate) fn version(&self, name: &str) -> Option<&Arc<Version>> {
        self.versions
            .iter()
            .find(|version| version.kind.version == name)
    }

    pub(crate) fn storage_version(&self) -> &Arc<Version> {
        let storage = self.versions.iter().find(|version| version.is_storage);
        storage.expect("a valid definition has a storage version")
    }

    /// The versions that clients can use.
    pub(crate) fn served_versions(&self) -> impl Iterator<Item = &Arc<Version>> {
        self.versions
            .iter()
            .filter(|version| version.is_served && self.is_established)
    }
}

impl Version {
    /// The original OpenAPI schema.
    pub(crate) fn schema(&self) -> Value {
        let (definition, index) = &self.source;
        let mut definition: Value = serde_json::from_slice(definition).unwrap_or_default();
        let schema =
            definition.pointer_mut(&format!("/spec/versions/{index}/schema/openAPIV3Schema"));
        schema.map(Value::take).unwrap_or_default()
    }

    fn compiled(&self) -> &Compiled {
        self.compiled.get_or_init(|| {
            let mut schema = self.schema();
            let (mut has_rules, mut has_embedded) = (false, false);
            schema::visit(&mut schema, &mut |node| {
                node.remove("description");
                has_rules |= node.contains_key(rules::KEYWORD);
                has_embedded |= node.contains_key(schema::EMBEDDED);
            });
            Compiled {
                shape: schema::root_shape(&schema),
                validator: Validator::new(&schema),
                has_rules,
                has_embedded,
                schema,
            }
        })
    }

    pub(crate) fn shape(&self) -> &Shape {
        &self.compiled().shape
    }

    /// Removes fields that are not in the schema, and returns their paths.
    pub(crate) fn prune(&self, object: &mut Object) -> Vec<String> {
        schema::prune(&self.compiled().schema, object.as_map_mut())
    }

    /// The paths of the fields that the schema rules out.
    pub(crate) fn undeclared_fields(&self, object: &Object) -> Vec<String> {
        let value = object.clone().into_value();
        schema::undeclared_fields(&self.compiled().schema, &value, true, &Path::new(""))
    }

    pub(crate) fn apply_defaults(&self, object: &mut Object) {
        schema::default_fields(&self.compiled().schema, object.as_map_mut());
    }

    /// Validates an object against the schema and its CEL rules. Values that an update leaves unchanged are
    /// accepted (ratcheting).
    pub(crate) fn validate(
        &self,
        object: &Object,
        old: Option<&Object>,
        causes: &mut Causes,
    ) -> Result<()> {
        let compiled = self.compiled();
        let (value, old) = (
            object.clone().into_value(),
            old.cloned().map(Object::into_value),
        );
        compiled
            .validator
            .check(&compiled.schema, &value, old.as_ref(), causes);
        let errors = |value: &Value| {
            let mut errors = self.scale_errors(value);
            if compiled.has_embedded {
                errors.nest(&Path::new(""), embedded::errors(&compiled.schema, value));
            }
            errors
        };
        let mut found = errors(&value);
        if let Some(old) = old.as_ref().filter(|_| !found.is_empty()) {
            found.remove_known(&errors(old));
        }
        causes.nest(&Path::new(""), found);
        if compiled.has_rules && causes.has_reason(&BLOCKS_RULES) {
            let message = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation";
            causes.invalid(&Path::new("<nil>"), Value::Null, message);
        } else if compiled.has_rules {
            rules::check(&compiled.schema, &value, old.as_ref(), causes)?;
        }
        Ok(())
    }

    /// The replica counts must fit into a Scale.
    fn scale_errors(&self, object: &Value) -> Causes {
        let mut causes = Causes::default();
        for path in ["specReplicasPath", "statusReplicasPath"]
            .iter()
            .filter_map(|field| self.scale[field].as_str())
        {
            let value = path
                .split('.')
                .skip(1)
                .fold(object, |value, name| &value[name]);
            let is_valid = value
                .as_i64()
                .is_some_and(|count| (0..=i32::MAX.into()).contains(&count));
            if !is_valid && !value.is_null() {
                causes.invalid(
                    &Path::new(path),
                    value.clone(),
                    "should be a non-negative integer of at most 32 bits",
                );
            }
        }
        causes
    }
}

/// The sort key of a version: GA before beta before alpha, then the higher number first. Other names come
/// last.
pub(crate) fn version_priority(version: &str) -> impl Ord + use<> {
    let parse = |rest: &str| {
        let stage = [("beta", 1), ("alpha", 0)]
            .into_iter()
            .find_map(|(word, rank)| Some((rank, rest.split_once(word)?)));
        let (rank, (major, minor)) = stage.unwrap_or((2, (rest, "0")));
        Some((rank, major.parse::<u64>().ok()?, minor.parse::<u64>().ok()?))
    };
    (
        Reverse(version.strip_prefix('v').and_then(parse)),
        version.to_owned(),
    )
}

/// The warning about a deprecated version, which recommends the best of the newer ones.
fn default_deprecation(definition: &Value, kind: &ObjectKind) -> String {
    let current = items(definition, "versions")
        .iter()
        .filter(|other| other["served"] == true && other["deprecated"] != true);
    let best = current
        .map(|other| text(other, "name"))
        .min_by_key(|name| version_priority(name));
    let advice = best
        .filter(|name| version_priority(name) < version_priority(kind.version))
        .map(|name| format!("; use {}/{name} {}", kind.group, kind.kind));
    format!(
        "{} {} is deprecated{}",
        kind.api_version(),
        kind.kind,
        advice.unwrap_or_default()
    )
}
