//! The per-kind behaviour of a write, for built-in and custom kinds: schema, defaults, validation and scale.

use std::borrow::Cow;
use std::sync::Arc;

use orc_kube::json::text;
use orc_kube::schema::{self, Shape, shapes};
use orc_kube::{FieldValidation, Object, ObjectKind, Result, Status, validation};
use serde_json::Value;

use crate::custom::{Definition, Version, check_schemas};
use crate::patch::typed;
use crate::scale;

/// A kind, with its definition if it is a custom one.
#[derive(Clone)]
pub(crate) struct Strategy {
    pub(crate) kind: &'static ObjectKind,
    pub(crate) custom: Option<(Arc<Definition>, Arc<Version>)>,
}

impl Strategy {
    pub(crate) fn version(&self) -> Option<&Version> {
        self.custom.as_ref().map(|(_, version)| &**version)
    }

    pub(crate) fn shape(&self) -> Cow<'_, Shape> {
        match self.version() {
            Some(version) => Cow::Borrowed(version.shape()),
            None if self.kind == &scale::SCALE => Cow::Owned(Shape::Untyped),
            None => Cow::Owned(shapes().kind_shape(self.kind)),
        }
    }

    /// Removes unknown fields, and returns warnings about them.
    pub(crate) fn decode(
        &self,
        object: &mut Object,
        validation: FieldValidation,
    ) -> Result<Vec<String>> {
        let pruned = self.version().map(|version| version.prune(object));
        schema::check_with_shape(
            self.kind,
            &self.shape(),
            object,
            pruned.unwrap_or_default(),
            validation,
        )
    }

    /// Like `decode`, with server-side apply's error message for unknown fields.
    pub(crate) fn decode_applied(
        &self,
        object: &mut Object,
        validation: FieldValidation,
    ) -> Result<Vec<String>> {
        let decoded = self.decode(object, validation);
        decoded.map_err(|status| undeclared_fields(object, status))
    }

    /// Refuses what Kubernetes refuses in an apply, whatever the field validation: a field that the schema rules out,
    /// and a list item without a key of its own.
    pub(crate) fn check_applied(&self, config: &Object) -> Result<()> {
        let undeclared = self
            .version()
            .map(|version| version.undeclared_fields(config));
        let (shape, strict) = (self.shape(), FieldValidation::Strict);
        schema::check_with_shape(
            self.kind,
            &shape,
            &mut config.clone(),
            undeclared.unwrap_or_default(),
            strict,
        )
        .map_err(|status| undeclared_fields(config, status))?;
        let errors = typed::key_errors(&shape, &config.clone().into_value());
        if errors.is_empty() {
            Ok(())
        } else {
            Err(untyped_patch(config, &errors))
        }
    }

    /// Decodes the result of an apply. A map that `config` has as empty has become `null` if it lost its last field.
    /// Where a custom schema does not allow that, it is empty again.
    pub(crate) fn decode_merged(&self, object: &mut Object, mut config: Object) -> Result<()> {
        let merged = object.clone();
        self.decode(object, FieldValidation::Ignore)?;
        if self.kind.custom {
            self.decode(&mut config, FieldValidation::Ignore)?;
            let (config, decoded) = (config.into_value(), object.clone().into_value());
            let mut restored = typed::merge(&self.shape(), &config, &decoded);
            retain_fields_of(&mut restored, &merged.into_value());
            *object = Object::from_value(restored)?;
        }
        Ok(())
    }

    pub(crate) fn apply_defaults(&self, object: &mut Object) {
        match self.version() {
            Some(version) => version.apply_defaults(object),
            None => (self.kind.set_defaults)(object),
        }
    }

    pub(crate) fn validate(&self, object: &Object, old: Option<&Object>) -> Result<()> {
        let mut causes = validation::field_errors(self.kind, object, old);
        if let Some(version) = self.version() {
            version.validate(object, old, &mut causes)?;
        }
        let has_new_schemas = || old.is_none_or(|old| old.at(&["spec"]) != object.at(&["spec"]));
        if self.kind == &orc_kube::kinds::CRD && causes.is_empty() && has_new_schemas() {
            check_schemas(object, old, &mut causes)?;
        }
        Status::check(self.kind, object.name(), causes)
    }

    /// Fails with 404 if the kind has no `scale` subresource.
    pub(crate) fn scale_paths(&self, object: &Object) -> Result<scale::Paths<'_>> {
        if let Some(version) = self.version().filter(|version| version.scale.is_object()) {
            let path =
                |field| -> Vec<&str> { text(&version.scale, field).split('.').skip(1).collect() };
            return Ok(scale::Paths {
                spec_replicas: path("specReplicasPath"),
                status_replicas: path("statusReplicasPath"),
                selector: object.text(&path("labelSelectorPath")).to_owned(),
            });
        }
        let not_found = || Status::not_found(self.kind, &format!("{}/scale", object.name()));
        let paths = self.kind.scale.ok_or_else(not_found)?;
        Ok(scale::Paths {
            spec_replicas: paths.spec_replicas.to_vec(),
            status_replicas: paths.status_replicas.to_vec(),
            selector: (paths.selector)(object)?,
        })
    }

    pub(crate) fn scale(&self, object: &Object) -> Result<Object> {
        Ok(scale::from_object(&self.scale_paths(object)?, object))
    }
}

/// Removes the fields that `other` lacks, at any depth.
fn retain_fields_of(value: &mut Value, other: &Value) {
    match (value, other) {
        (Value::Object(map), Value::Object(other)) => map.retain(|name, value| {
            other
                .get(name)
                .inspect(|other| retain_fields_of(value, other))
                .is_some()
        }),
        (Value::Array(items), Value::Array(others)) => {
            for (item, other) in items.iter_mut().zip(others) {
                retain_fields_of(item, other);
            }
        }
        _ => {}
    }
}

fn undeclared_fields(config: &Object, status: Status) -> Status {
    let unknown = status
        .causes()
        .iter()
        .filter(|cause| cause.message == schema::UNKNOWN_FIELD);
    let errors = Vec::from_iter(
        unknown.map(|cause| format!(".{}: field not declared in schema", cause.field)),
    );
    if errors.is_empty() {
        return status;
    }
    untyped_patch(config, &errors).with_causes(status.causes().to_vec())
}

fn untyped_patch(config: &Object, errors: &[String]) -> Status {
    let errors = errors.join("; ");
    Status::bad_request(format!(
        "failed to create typed patch object ({config}): {errors}"
    ))
}
