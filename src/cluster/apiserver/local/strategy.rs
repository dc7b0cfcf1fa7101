//! The per-kind behaviour of a write, for built-in and custom kinds: schema, defaults, validation and scale.

use std::borrow::Cow;
use std::sync::Arc;

use orc_kube::json::text;
use orc_kube::schema::{self, Shape, shapes};
use orc_kube::{FieldValidation, Object, ObjectKind, Result, Status, validation};

use crate::custom::{Definition, Version, check_schemas};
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
        self.decode(object, validation).map_err(|status| {
            let unknown = status
                .causes()
                .iter()
                .filter(|cause| cause.message == schema::UNKNOWN_FIELD);
            let errors: Vec<String> = unknown
                .map(|cause| format!(".{}: field not declared in schema", cause.field))
                .collect();
            if errors.is_empty() {
                return status;
            }
            let message = format!(
                "failed to create typed patch object ({object}): {}",
                errors.join("; ")
            );
            Status::bad_request(message).with_causes(status.causes().to_vec())
        })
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
