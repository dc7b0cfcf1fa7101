//! [`ObjectKind`] describes one resource type; the built-in ones are in `kinds/`.
//!
//! A kind consists of data and pure functions, like a REST strategy in kube-apiserver. The server's storage,
//! patch, table and discovery code is generic over it.

use k8s_openapi::schemars::{Schema, SchemaGenerator};
use orc_base::Time;
use serde_json::Value;

use crate::claim::{AllocationRequest, Claim};
use crate::field::Causes;
use crate::names::NameRule;
use crate::object::Object;

/// A subresource, such as `status` in `/pods/web/status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Subresource {
    /// Writes `status` separately from the rest of the object.
    Status,
    /// The replica count, with the same schema for every scalable kind.
    Scale,
    /// Assigns a pod to a node, once.
    Binding,
    /// Deletes a pod unless a disruption budget forbids it.
    Eviction,
    /// A namespace's `spec.finalizers`.
    Finalize,
    /// Debug containers added to a running pod.
    EphemeralContainers,
    /// In-place resize of a running pod's CPU and memory.
    Resize,
    /// Approval or denial of a certificate signing request.
    Approval,
}

impl Subresource {
    /// The URL path segment.
    pub fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Scale => "scale",
            Self::Binding => "binding",
            Self::Eviction => "eviction",
            Self::Finalize => "finalize",
            Self::EphemeralContainers => "ephemeralcontainers",
            Self::Resize => "resize",
            Self::Approval => "approval",
        }
    }

    /// Parses a URL path segment.
    pub fn parse(name: &str) -> Option<Self> {
        [
            Self::Status,
            Self::Scale,
            Self::Binding,
            Self::Eviction,
            Self::Finalize,
            Self::EphemeralContainers,
            Self::Resize,
            Self::Approval,
        ]
        .into_iter()
        .find(|subresource| subresource.name() == name)
    }
}

/// A column of `kubectl get`.
#[derive(Debug, Clone, Copy)]
pub struct Column {
    pub name: &'static str,
    pub format: Format,
    /// 0 is always shown; 1 only with `-o wide`.
    pub priority: u8,
    /// Computes the cell for an object, given the current time.
    pub cell: fn(&Object, Time) -> Value,
}

/// The type of a column's cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Name,
    Text,
    Number,
    Boolean,
}

/// The fields behind a kind's `scale` subresource.
#[derive(Debug, Clone, Copy)]
pub struct ScalePaths {
    /// The path of the desired replica count.
    pub spec_replicas: &'static [&'static str],
    /// The path of the observed replica count.
    pub status_replicas: &'static [&'static str],
    /// The pod selector, in the syntax of `kubectl -l`.
    pub selector: fn(&Object) -> orc_base::Result<String>,
}

/// A field that field selectors may use, and the function that reads it.
pub type SelectableField = (&'static str, fn(&Object) -> String);

/// The names, capabilities, defaulting and validation of one resource type.
pub struct ObjectKind {
    /// For example `apps`; empty for the core group.
    pub group: &'static str,
    /// For example `v1`.
    pub version: &'static str,
    /// For example `Deployment`.
    pub kind: &'static str,
    /// For example `deployments`.
    pub plural: &'static str,
    /// For example `deployment`.
    pub singular: &'static str,
    /// For example `deploy`.
    pub short_names: &'static [&'static str],
    /// For example `all`.
    pub categories: &'static [&'static str],
    pub namespaced: bool,
    pub subresources: &'static [Subresource],
    /// The supported verbs, as listed in discovery.
    pub verbs: &'static [&'static str],
    /// The rule for valid object names.
    pub name_rule: NameRule,
    /// Whether `metadata.generation` counts changes to the spec.
    pub has_generation: bool,
    /// Whether updating a nonexistent object creates it.
    pub create_on_update: bool,
    /// Whether unconditional updates are rejected.
    pub requires_resource_version: bool,
    /// Whether a CustomResourceDefinition declares it. The server then takes its schema, columns and
    /// scale paths from the definition.
    pub custom: bool,
    /// The storage key prefix, if not `GROUP/PLURAL`. Kinds with the same prefix are different versions of
    /// the same stored objects.
    pub storage_prefix: &'static str,
    /// The fields that field selectors may use, besides name and namespace.
    pub selectable_fields: &'static [SelectableField],
    /// The columns of `kubectl get`.
    pub columns: &'static [Column],
    /// Set if the kind has the `scale` subresource.
    pub scale: Option<ScalePaths>,
    /// The OpenAPI schema, from `k8s_openapi`.
    pub schema: fn(&mut SchemaGenerator) -> Schema,
    /// Applies defaults.
    pub set_defaults: fn(&mut Object),
    /// Clears the fields that a client may not set on creation.
    pub prepare_create: fn(&mut Object),
    /// Copies from the old object the fields that an update may not change.
    pub prepare_update: fn(&mut Object, &Object),
    /// Validates an object.
    pub validate: fn(&Object, &mut Causes),
    /// Validates an update. The arguments are the new and the old object.
    pub validate_update: fn(&Object, &Object, &mut Causes),
    /// The cluster IPs and node ports that the object holds.
    pub claims: fn(&Object) -> Vec<Claim>,
    /// The cluster IPs and node ports that the object still needs.
    pub allocation_requests: fn(&Object) -> Vec<AllocationRequest>,
    pub undeletable_names: &'static [&'static str],
    /// Records in the object that deletion has started.
    pub mark_deleted: fn(&mut Object),
    /// Whether a deleted object can be removed from storage once `metadata.finalizers` is empty.
    pub can_remove: fn(&Object) -> bool,
    /// Converts from the storage version to this version.
    pub from_storage: fn(Object) -> Object,
    /// Converts from this version to the storage version.
    pub to_storage: fn(Object) -> Object,
    /// The default grace period of a deletion, in seconds. `None` if the object is deleted at once, whatever the request says.
    pub grace_period: fn(&Object) -> Option<i64>,
}

impl ObjectKind {
    /// Defaults for struct update syntax: a namespaced kind with no special behaviour.
    pub const BASE: Self = Self {
        group: "",
        version: "v1",
        kind: "",
        plural: "",
        singular: "",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        verbs: &[
            "create",
            "delete",
            "deletecollection",
            "get",
            "list",
            "patch",
            "update",
            "watch",
        ],
        name_rule: NameRule::Subdomain,
        has_generation: false,
        create_on_update: false,
        requires_resource_version: false,
        custom: false,
        storage_prefix: "",
        selectable_fields: &[],
        columns: &[],
        scale: None,
        schema: |_| Schema::default(),
        set_defaults: |_| {},
        prepare_create: |_| {},
        prepare_update: |_, _| {},
        validate: |_, _| {},
        validate_update: |_, _, _| {},
        claims: |_| Vec::new(),
        allocation_requests: |_| Vec::new(),
        undeletable_names: &[],
        mark_deleted: |_| {},
        can_remove: |_| true,
        from_storage: |object| object,
        to_storage: |object| object,
        grace_period: |_| None,
    };

    fn identity(&self) -> (&str, &str, &str) {
        (self.group, self.version, self.plural)
    }

    /// For example `apps/v1` or `v1`.
    pub fn api_version(&self) -> String {
        match self.group {
            "" => self.version.to_owned(),
            group => format!("{group}/{}", self.version),
        }
    }

    /// The storage key prefix of its objects, such as `core/pods`.
    pub fn storage(&self) -> String {
        match (self.storage_prefix, self.group) {
            ("", "") => format!("core/{}", self.plural),
            ("", group) => format!("{group}/{}", self.plural),
            (prefix, _) => prefix.to_owned(),
        }
    }

    /// For example `deployments.apps` or `pods`.
    pub fn group_resource(&self) -> String {
        qualify(self.plural, self.group)
    }

    /// For example `Deployment.apps` or `Pod`.
    pub fn group_kind(&self) -> String {
        qualify(self.kind, self.group)
    }

    pub fn has_subresource(&self, subresource: Subresource) -> bool {
        self.subresources.contains(&subresource)
    }

    /// Whether field selectors may use `field`.
    pub fn can_select(&self, field: &str) -> bool {
        field == "metadata.name"
            || field == "metadata.namespace" && self.namespaced
            || self
                .selectable_fields
                .iter()
                .any(|(name, _)| *name == field)
    }

    /// The value of a selectable field; empty for any other field.
    pub fn field_value(&self, field: &str, object: &Object) -> String {
        match field {
            "metadata.name" => object.name().to_owned(),
            "metadata.namespace" => object.namespace().to_owned(),
            _ if self.custom => match object.at(&field.split('.').collect::<Vec<_>>()) {
                Some(Value::String(text)) => text.clone(),
                None | Some(Value::Null) => String::new(),
                Some(other) => other.to_string(),
            },
            _ => self
                .selectable_fields
                .iter()
                .find(|(name, _)| *name == field)
                .map(|(_, value)| value(object))
                .unwrap_or_default(),
        }
    }
}

impl std::fmt::Debug for ObjectKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.group_resource())
    }
}

impl PartialEq for ObjectKind {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for ObjectKind {}

impl PartialOrd for ObjectKind {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ObjectKind {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.identity().cmp(&other.identity())
    }
}

impl std::hash::Hash for ObjectKind {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

fn qualify(name: &str, group: &str) -> String {
    match group {
        "" => name.to_owned(),
        _ => format!("{name}.{group}"),
    }
}
