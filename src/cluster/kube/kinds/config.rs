//! ConfigMap and Secret.
//!
//! Error messages never contain a Secret's values.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use k8s_openapi::api::core::v1 as api;
use serde_json::Value;

use crate::field::{Causes, Path};
use crate::kind::ObjectKind;
use crate::kinds::checks::immutable;
use crate::kinds::columns::{AGE, NAME, number, text};
use crate::names;
use crate::object::Object;

/// The maximum total size of all values, after base64 decoding.
const MAX_BYTES: usize = 1 << 20;

/// `configmaps`.
pub static CONFIG_MAP: ObjectKind = ObjectKind {
    kind: "ConfigMap",
    plural: "configmaps",
    singular: "configmap",
    short_names: &["cm"],
    storage_prefix: "core/configmaps",
    columns: &[
        NAME,
        number("Data", |object, _| key_count(object).into()),
        AGE,
    ],
    schema: |generator| generator.subschema_for::<api::ConfigMap>(),
    validate: |object, causes| {
        validate(
            object,
            &[("data", str::len), ("binaryData", decoded_len)],
            causes,
        );
    },
    validate_update: |new, old, causes| {
        validate_immutable_data(new, old, &["data", "binaryData"], causes);
    },
    ..ObjectKind::BASE
};

/// `secrets`.
pub static SECRET: ObjectKind = ObjectKind {
    kind: "Secret",
    plural: "secrets",
    singular: "secret",
    storage_prefix: "core/secrets",
    selectable_fields: &[("type", |object| object.text(&["type"]).to_owned())],
    columns: &[
        NAME,
        text("Type", |object, _| object.text(&["type"]).into()),
        number("Data", |object, _| key_count(object).into()),
        AGE,
    ],
    schema: |generator| generator.subschema_for::<api::Secret>(),
    set_defaults: default_secret,
    validate: validate_secret,
    validate_update: |new, old, causes| {
        immutable(new, old, &["type"], causes);
        validate_immutable_data(new, old, &["data"], causes);
    },
    ..ObjectKind::BASE
};

fn key_count(object: &Object) -> usize {
    let values = |field| {
        object
            .at(&[field])
            .and_then(Value::as_object)
            .map_or(0, |map| map.len())
    };
    values("data") + values("binaryData")
}

/// `stringData` is write-only and is merged into `data`.
fn default_secret(object: &mut Object) {
    if object.text(&["type"]).is_empty() {
        object.set(&["type"], "Opaque");
    }
    let Some(Value::Object(texts)) = object.remove(&["stringData"]) else {
        return;
    };
    for (key, text) in texts {
        let encoded = BASE64_STANDARD.encode(text.as_str().unwrap_or_default());
        object.set(&["data", &key], encoded);
    }
}

/// A field that holds values, and the function that measures one of them.
type DataField = (&'static str, fn(&str) -> usize);

/// The number of bytes that base64 text encodes.
fn decoded_len(text: &str) -> usize {
    text.trim_end_matches('=').len() * 3 / 4
}

fn validate(object: &Object, fields: &[DataField], causes: &mut Causes) {
    let mut bytes = 0;
    for (field, size) in fields {
        let values = object.at(&[field]).and_then(Value::as_object);
        for (key, value) in values.into_iter().flatten() {
            bytes += value.as_str().map_or(0, size);
            let path = Path::new(field).key(key);
            causes.check(&path, key, names::config_key(key));
            if *field == "binaryData" && object.at(&["data", key]).is_some() {
                causes.invalid(&path, key.as_str(), "duplicate of key present in data");
            }
        }
    }
    if bytes > MAX_BYTES {
        causes.too_long(&Path::new("data"), MAX_BYTES);
    }
}

fn validate_secret(object: &Object, causes: &mut Causes) {
    validate(object, &[("data", decoded_len)], causes);
    let key = ".dockerconfigjson";
    let config = BASE64_STANDARD
        .decode(object.text(&["data", key]))
        .unwrap_or_default();
    if object.text(&["type"]) == "kubernetes.io/dockerconfigjson"
        && !config.is_empty()
        && serde_json::from_slice::<serde_json::Map<_, _>>(&config).is_err()
    {
        causes.invalid(
            &Path::new("data").key(key),
            "<secret contents redacted>",
            "must be a JSON object",
        );
    }
    let required_keys: &[&str] = match object.text(&["type"]) {
        "kubernetes.io/tls" => &["tls.crt", "tls.key"],
        "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
        "kubernetes.io/dockercfg" => &[".dockercfg"],
        "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
        "kubernetes.io/service-account-token" => {
            let name = "kubernetes.io/service-account.name";
            if object.annotation(name).is_none_or(str::is_empty) {
                let path = Path::new("metadata").child("annotations").key(name);
                causes.required(&path, "");
            }
            &[]
        }
        _ => &[],
    };
    for key in required_keys {
        if object.at(&["data", key]).is_none() {
            causes.required(&Path::new("data").key(key), "");
        }
    }
}

/// Once `immutable` is set, neither it nor the data can change. The errors omit the values.
fn validate_immutable_data(new: &Object, old: &Object, fields: &[&str], causes: &mut Causes) {
    if !old.flag(&["immutable"]) {
        return;
    }
    let message = "field is immutable when `immutable` is set";
    if !new.flag(&["immutable"]) {
        causes.forbidden(&Path::new("immutable"), message);
    }
    for field in fields {
        if new.at(&[field]) != old.at(&[field]) {
            causes.forbidden(&Path::new(field), message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `MaxSecretSize` in Kubernetes, which also applies to ConfigMaps.
    const LIMIT: usize = 1024 * 1024;

    #[test]
    fn size_limit_applies_to_decoded_values() {
        let encoded = |bytes| BASE64_STANDARD.encode(vec![0; bytes]);
        for (bytes, is_valid) in [(LIMIT, true), (LIMIT + 1, false)] {
            for (kind, field, value) in [
                (&SECRET, "data", encoded(bytes)),
                (&CONFIG_MAP, "binaryData", encoded(bytes)),
                (&CONFIG_MAP, "data", "x".repeat(bytes)),
            ] {
                let mut object = Object::new("v1", kind.kind, "default", "large");
                object.set(&[field, "key"], value);
                let mut causes = Causes::default();
                (kind.validate)(&object, &mut causes);
                assert_eq!(
                    causes.is_empty(),
                    is_valid,
                    "{} {field}: {bytes}",
                    kind.kind
                );
            }
        }
    }
}
