//! Defaulting and validation of an object according to its kind. It needs no store, so it also works before a
//! cluster exists.

use orc_base::Time;

use crate::field::Causes;
use crate::kind::ObjectKind;
use crate::meta;
use crate::object::Object;
use crate::objects::FieldValidation;
use crate::rules;
use crate::schema;
use crate::status::{Result, Status};

/// Checks whether an empty cluster would accept the object. The error's causes name the invalid fields.
/// Checks that depend on other objects are skipped.
pub fn validate_offline(kind: &'static ObjectKind, object: &Object, now: Time) -> Result<()> {
    let mut object = object.clone();
    // Only the cluster has the schema of a custom kind.
    if !kind.custom {
        schema::check(kind, &mut object, FieldValidation::Strict)?;
    }
    prepare_new(kind, &mut object, now);
    validate(kind, &object, None)
}

/// Applies defaults and server-generated metadata to a new object.
pub fn prepare_new(kind: &ObjectKind, object: &mut Object, now: Time) {
    (kind.set_defaults)(object);
    (kind.prepare_create)(object);
    meta::fill_system_fields(kind, object, now);
    // Default again, because some defaults depend on the generated name and UID.
    (kind.set_defaults)(object);
}

/// Rejects an object, or its update from `old`, if any field is invalid.
pub fn validate(kind: &ObjectKind, object: &Object, old: Option<&Object>) -> Result<()> {
    Status::check(kind, object.name(), field_errors(kind, object, old))
}

/// The field errors of an object, or of its update from `old`. Errors that `old` already has are not reported
/// (validation ratcheting), so that objects stored under laxer rules can still be updated.
pub fn field_errors(kind: &ObjectKind, object: &Object, old: Option<&Object>) -> Causes {
    let mut found = Causes::default();
    meta::validate(kind, object, &mut found);
    // Most writes change only the status.
    let has_changed = |old: &Object| {
        let mut keys = object.as_map().keys().chain(old.as_map().keys());
        keys.any(|key| rules::is_content(key) && object.at(&[key]) != old.at(&[key]))
    };
    if old.is_none_or(has_changed) {
        rules::check(kind, object, &mut found);
    }
    (kind.validate)(object, &mut found);
    if let Some(old) = old {
        if !found.is_empty() {
            found.remove_known(&field_errors(kind, old, None));
        }
        meta::validate_update(object, old, &mut found);
        (kind.validate_update)(object, old, &mut found);
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::{DEPLOYMENT, SERVICE};

    fn invalid_fields(kind: &'static ObjectKind, spec: serde_json::Value) -> Vec<String> {
        let mut object = Object::new(&kind.api_version(), kind.kind, "a", "web");
        object.set(&["spec"], spec);
        let status = validate_offline(kind, &object, Time::EPOCH).unwrap_err();
        let causes = status.causes().iter();
        causes.map(|cause| cause.field.clone()).collect()
    }

    #[test]
    fn reports_invalid_fields() {
        let pod =
            json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c"}]}});
        let selector = json!({"matchLabels": {"a": "b"}});
        assert_eq!(
            invalid_fields(&DEPLOYMENT, json!({"selector": selector, "template": pod})),
            ["spec.template.spec.containers[0].image"]
        );
        assert_eq!(
            invalid_fields(&DEPLOYMENT, json!({"replica": 1, "x": 2})),
            ["spec.replica", "spec.x"]
        );
        assert_eq!(
            invalid_fields(&DEPLOYMENT, json!({"replicas": "1"})),
            ["spec.replicas"]
        );
        let mut service = Object::new("v1", "Service", "a", "web");
        service.set(&["spec"], json!({"ports": [{"port": 80}]}));
        assert_eq!(validate_offline(&SERVICE, &service, Time::EPOCH), Ok(()));
    }
}
