//! A decoded CustomResourceDefinition.
//!
//! Schemas can be megabytes in size, so each is compiled only when an object of its version is first used.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use orc_base::Result;
use orc_kube::custom::{has_condition, versions};
use orc_kube::field::Causes;
use orc_kube::schema::Shape;
use orc_kube::{Object, ObjectKind};
use orc_store::Entry;
use ring::digest::{Digest, SHA256, digest};
use serde_json::Value;

use crate::custom::columns::Columns;
use crate::custom::validate::Validator;
use crate::custom::{rules, schema};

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
                    warning.unwrap_or_else(|| {
                        format!("{} {} is deprecated", kind.api_version(), kind.kind)
                    })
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
            let mut has_rules = false;
            schema::visit(&mut schema, &mut |node| {
                node.remove("description");
                has_rules |= node.contains_key(rules::KEYWORD);
            });
            Compiled {
                shape: schema::root_shape(&schema),
                validator: Validator::new(&schema),
                has_rules,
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
        let has_right_types =
            compiled
                .validator
                .check(&compiled.schema, &value, old.as_ref(), causes);
        if compiled.has_rules && has_right_types {
            rules::check(&compiled.schema, &value, old.as_ref(), causes)?;
        }
        Ok(())
    }
}
