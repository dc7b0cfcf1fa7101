//! Shapes: a compact form of the JSON schemas, with the types and merge strategies that decoding and patching
//! need.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value};

use crate::kind::ObjectKind;
use crate::schema::lists;

/// The index of a definition in [`Shapes`].
pub type DefinitionId = usize;

/// The type of a JSON value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shape {
    /// A reference to a definition.
    Named(DefinitionId),
    /// A scalar, or a value that is treated as one.
    Leaf(Leaf),
    /// A map with string keys.
    Map(Box<Shape>, MergeStrategy),
    List(Box<Shape>, MergeStrategy),
    /// An object of a custom kind. Fields that are not listed are [`Shape::Untyped`].
    Fields(BTreeMap<String, Field>),
    /// Any JSON. Objects are merged by key, and lists are replaced.
    Untyped,
}

/// The type of a value that is never merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leaf {
    String,
    /// Base64.
    Bytes,
    /// RFC 3339.
    Time,
    /// An integer of this many bits.
    Integer(u8),
    Number,
    Bool,
    IntOrString,
    /// A resource quantity such as `100m`.
    Quantity,
    /// Any JSON; replaced as a whole.
    Any,
}

/// How a list or map is merged in server-side apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MergeStrategy {
    /// Replaced as a whole.
    Atomic,
    /// A list of unique values.
    Set,
    /// A list whose items are identified by these fields, each with its default, or a map that is merged by key.
    Keys(Vec<(String, Option<Value>)>),
}

/// A field of a definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    pub shape: Shape,
    /// The merge key of its items in a strategic merge patch; empty for a set. If `None`, the list is
    /// replaced.
    pub patch_key: Option<String>,
    /// Whether the field has the `retainKeys` patch strategy.
    pub retain_keys: bool,
}

/// A named type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Definition {
    /// An object with these fields.
    Object {
        fields: BTreeMap<String, Field>,
        /// Whether it is replaced as a whole.
        atomic: bool,
    },
    /// An alias for another shape.
    Alias(Shape),
}

/// All definitions, indexed by ID and by kind.
#[derive(Debug)]
pub struct Shapes {
    names: Vec<String>,
    definitions: Vec<Definition>,
    kinds: HashMap<(&'static str, &'static str, &'static str), DefinitionId>,
}

impl Shapes {
    /// Converts JSON schemas. `kinds` maps each group, version and kind to its schema's name.
    pub fn from_schemas(
        schemas: &Map<String, Value>,
        kinds: impl Iterator<Item = ((&'static str, &'static str, &'static str), String)>,
    ) -> Self {
        let names: Vec<String> = schemas.keys().cloned().collect();
        let index: HashMap<&str, DefinitionId> = names
            .iter()
            .enumerate()
            .map(|(index, name)| (name.as_str(), index))
            .collect();
        let definitions = schemas
            .iter()
            .map(|(name, schema)| definition(name, schema, &index))
            .collect();
        let kinds = kinds
            .filter_map(|(kind, name)| Some((kind, *index.get(name.as_str())?)))
            .collect();
        Self {
            definitions,
            kinds,
            names,
        }
    }

    /// The definition of a built-in kind.
    pub fn definition_id(&self, kind: &ObjectKind) -> DefinitionId {
        let gvk = (kind.group, kind.version, kind.kind);
        *self
            .kinds
            .get(&gvk)
            .expect("every built-in kind has a schema")
    }

    /// The shape of a kind.
    pub fn kind_shape(&self, kind: &ObjectKind) -> Shape {
        Shape::Named(self.definition_id(kind))
    }

    /// The shape of every object's `metadata`.
    pub fn metadata(&self) -> Shape {
        let name = self
            .names
            .iter()
            .position(|name| name.ends_with(".ObjectMeta"));
        Shape::Named(name.expect("every kind has metadata"))
    }

    pub fn definition(&self, id: DefinitionId) -> &Definition {
        &self.definitions[id]
    }

    /// The full name of a definition, such as `io.k8s.api.core.v1.PodSpec`.
    pub fn name(&self, id: DefinitionId) -> &str {
        &self.names[id]
    }

    /// The unqualified name of a definition, such as `PodSpec`.
    pub fn short_name(&self, id: DefinitionId) -> &str {
        let full_name = &self.names[id];
        full_name.rsplit('.').next().unwrap_or(full_name)
    }

    /// Follows an alias.
    pub fn resolve<'s>(&'s self, shape: &'s Shape) -> &'s Shape {
        match shape {
            Shape::Named(name) => match self.definition(*name) {
                Definition::Alias(shape) => shape,
                Definition::Object { .. } => shape,
            },
            shape => shape,
        }
    }

    /// Looks up a field of an object type.
    pub fn field<'s>(&'s self, shape: &'s Shape, field: &str) -> Option<&'s Field> {
        match self.resolve(shape) {
            Shape::Named(name) => match self.definition(*name) {
                Definition::Object { fields, .. } => fields.get(field),
                Definition::Alias(_) => None,
            },
            Shape::Fields(fields) => fields.get(field),
            _ => None,
        }
    }

    /// The shape of the value under `name` in an object or a map.
    pub fn child<'s>(&'s self, shape: &'s Shape, name: &str) -> Option<&'s Shape> {
        match self.resolve(shape) {
            Shape::Map(value, _) => Some(value),
            Shape::Untyped => Some(&Shape::Untyped),
            Shape::Fields(fields) => Some(
                fields
                    .get(name)
                    .map_or(&Shape::Untyped, |field| &field.shape),
            ),
            shape => self.field(shape, name).map(|field| &field.shape),
        }
    }
}

const LEAVES: [(&str, Leaf); 5] = [
    ("v1.JSONSchemaProps", Leaf::Any),
    ("resource.Quantity", Leaf::Quantity),
    ("intstr.IntOrString", Leaf::IntOrString),
    ("v1.FieldsV1", Leaf::Any),
    ("runtime.RawExtension", Leaf::Any),
];

fn definition(id: &str, schema: &Value, index: &HashMap<&str, DefinitionId>) -> Definition {
    if let Some((_, leaf)) = LEAVES.iter().find(|(end, _)| id.ends_with(end)) {
        return Definition::Alias(Shape::Leaf(*leaf));
    }
    let Some(properties) = schema["properties"].as_object() else {
        return match schema["type"] == "object" && schema.get("additionalProperties").is_none() {
            // An object type without fields.
            true => Definition::Object {
                fields: BTreeMap::new(),
                atomic: false,
            },
            false => Definition::Alias(shape(schema, index, None)),
        };
    };
    let fields = properties
        .iter()
        .map(|(field, schema)| {
            let rule = lists::rule(id, field);
            let patch = rule
                .map(|rule| rule.patch)
                .filter(|patch| !patch.is_empty());
            let field_shape = shape(schema, index, rule.map(|rule| rule.apply));
            let parsed = Field {
                shape: field_shape,
                patch_key: patch.map(|patch| match patch {
                    "set" => String::new(),
                    key => key.to_owned(),
                }),
                retain_keys: rule.is_some_and(|rule| rule.retain_keys),
            };
            (field.clone(), parsed)
        })
        .collect();
    let atomic = lists::rule(id, "").is_some_and(|rule| rule.apply == "atomic");
    Definition::Object { fields, atomic }
}

fn shape(schema: &Value, index: &HashMap<&str, DefinitionId>, apply: Option<&str>) -> Shape {
    if let Some(reference) = schema["$ref"].as_str() {
        let name = reference.rsplit('/').next().unwrap_or_default();
        return index
            .get(name)
            .map_or(Shape::Leaf(Leaf::Any), |name| Shape::Named(*name));
    }
    match schema["type"].as_str() {
        Some("array") => {
            let item = shape(&schema["items"], index, None);
            let strategy = match apply {
                None | Some("" | "atomic") => MergeStrategy::Atomic,
                Some("set") => MergeStrategy::Set,
                Some(keys) => MergeStrategy::Keys(
                    keys.split(',')
                        .map(|key| (key.to_owned(), lists::key_default(key)))
                        .collect(),
                ),
            };
            Shape::List(Box::new(item), strategy)
        }
        Some("object") => match schema.get("additionalProperties") {
            Some(value) => {
                let strategy = match apply {
                    Some("atomic") => MergeStrategy::Atomic,
                    _ => MergeStrategy::Keys(Vec::new()),
                };
                Shape::Map(Box::new(shape(value, index, None)), strategy)
            }
            None => Shape::Leaf(Leaf::Any),
        },
        Some("string") => Shape::Leaf(match schema["format"].as_str() {
            Some("date-time") => Leaf::Time,
            Some("byte") => Leaf::Bytes,
            _ => Leaf::String,
        }),
        Some("integer") => Shape::Leaf(match schema["format"].as_str() {
            Some("int32") => Leaf::Integer(32),
            _ => Leaf::Integer(64),
        }),
        Some("number") => Shape::Leaf(Leaf::Number),
        Some("boolean") => Shape::Leaf(Leaf::Bool),
        _ => Shape::Leaf(Leaf::Any),
    }
}
