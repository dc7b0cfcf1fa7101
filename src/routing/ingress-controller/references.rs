//! Resolves Gateway API object references. Performs no I/O.

use orc_host::ingress::table::KeyPair;
use orc_kube::Object;
use orc_kube::json::{items, text};
use serde_json::Value;

use crate::status::Rejection;
use crate::view::{GATEWAY_GROUP, View};

/// Whether a reference has this group and kind. An omitted field matches.
pub(super) fn is_kind(reference: &Value, (group, kind): (&str, &str)) -> bool {
    let field_matches = |field: &str, wanted| {
        reference[field]
            .as_str()
            .is_none_or(|actual| actual == wanted)
    };
    field_matches("group", group) && field_matches("kind", kind)
}

/// Returns the namespace of a reference. A cross-namespace reference requires a ReferenceGrant.
pub(super) fn permitted_namespace<'a>(
    view: &View,
    from: &'a Object,
    reference: &'a Value,
    kind: &str,
) -> Result<&'a str, Rejection> {
    let (namespace, name) = (
        reference["namespace"].as_str().unwrap_or(from.namespace()),
        text(reference, "name"),
    );
    let allows = |grant: &Object| {
        let is_from = |entry: &Value| {
            entry["group"] == GATEWAY_GROUP
                && entry["kind"] == from.kind()
                && entry["namespace"] == from.namespace()
        };
        let is_to = |entry: &Value| {
            is_kind(entry, ("", kind))
                && entry["name"].as_str().is_none_or(|granted| granted == name)
        };
        grant.list(&["spec", "from"]).iter().any(is_from)
            && grant.list(&["spec", "to"]).iter().any(is_to)
    };
    if namespace == from.namespace() || view.in_namespace("ReferenceGrant", namespace).any(allows) {
        return Ok(namespace);
    }
    Err((
        "RefNotPermitted",
        format!("no ReferenceGrant allows the reference to {kind} {namespace}/{name}"),
    ))
}

/// Returns the certificate and key in the referenced Secret. `reason` is the condition reason if it is
/// invalid.
pub(super) fn key_pair(
    view: &View,
    from: &Object,
    reference: &Value,
    reason: &'static str,
) -> Result<KeyPair, Rejection> {
    let name = text(reference, "name");
    if !is_kind(reference, ("", "Secret")) {
        return Err((reason, format!("the certificate {name} is not a Secret")));
    }
    let namespace = permitted_namespace(view, from, reference, "Secret")?;
    view.certificate(namespace, name)
        .map_err(|error| (reason, error.to_string()))
}

/// Returns the bundle of the valid `caCertificateRefs`, and the first problem. `wrong_kind` is the condition
/// reason for an unsupported kind.
pub(super) fn ca_bundle(
    view: &View,
    from: &Object,
    validation: &Value,
    wrong_kind: &'static str,
) -> (Result<String, Rejection>, Option<Rejection>) {
    let resolve = |reference: &Value| {
        let name = text(reference, "name");
        let kind = ["ConfigMap", "Secret"]
            .into_iter()
            .find(|kind| is_kind(reference, ("", kind)));
        let kind = kind.ok_or_else(|| {
            (
                wrong_kind,
                format!("the CA {name} is neither a ConfigMap nor a Secret"),
            )
        })?;
        let namespace = permitted_namespace(view, from, reference, kind)?;
        view.ca_certificates(kind, namespace, name)
            .map_err(|error| ("InvalidCACertificateRef", error.to_string()))
    };
    let results: Vec<Result<String, Rejection>> = items(validation, "caCertificateRefs")
        .iter()
        .map(resolve)
        .collect();
    let problem = results
        .iter()
        .find_map(|result| result.as_ref().err())
        .cloned();
    let valid: Vec<String> = results.into_iter().flatten().collect();
    if valid.is_empty() {
        let message = problem
            .as_ref()
            .map_or("`caCertificateRefs` is empty", |(_, message)| message);
        return (Err(("NoValidCACertificate", message.to_owned())), problem);
    }
    (Ok(valid.join("\n")), problem)
}
