//! CertificateSigningRequest.

use k8s_openapi::api::certificates::v1 as api;

use crate::field::Path;
use crate::json::{is_non_empty, text as text_of};
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::columns::{AGE, NAME, human_duration, or_none, text, text_column, text_field};
use crate::kinds::plain::{cluster_scoped, with_status};
use crate::object::Object;

/// The only signer that orc implements.
pub const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

/// `certificatesigningrequests.certificates.k8s.io`.
pub static CERTIFICATE_REQUEST: ObjectKind = ObjectKind {
    short_names: &["csr"],
    subresources: &[Subresource::Status, Subresource::Approval],
    has_generation: false,
    selectable_fields: &[text_field!("spec", "signerName")],
    columns: &[
        NAME,
        AGE,
        text_column!(text, "SignerName", ["spec", "signerName"]),
        text_column!(text, "Requestor", ["spec", "username"]),
        text("RequestedDuration", |request, _| {
            let seconds = request.get(&["spec", "expirationSeconds"]).as_u64();
            or_none(seconds.map(human_duration).unwrap_or_default()).into()
        }),
        text("Condition", |request, _| condition_summary(request).into()),
    ],
    prepare_update: |new, old| new.set(&["spec"], old.get(&["spec"]).clone()),
    validate_update: |new, old, causes| {
        let path = Path::new("status.conditions");
        if has_condition(new, "Approved") && has_condition(new, "Denied") {
            causes.invalid(
                &path,
                "Denied",
                "Approved and Denied conditions are mutually exclusive",
            );
        }
        for name in ["Approved", "Denied", "Failed"] {
            if has_condition(old, name) && !has_condition(new, name) {
                causes.forbidden(
                    &path,
                    &format!("updates may not remove a condition of type {name:?}"),
                );
            }
        }
    },
    ..cluster_scoped(with_status::<api::CertificateSigningRequest>(
        "certificatesigningrequest",
    ))
};

/// Whether the request has this condition with status `True`.
pub fn has_condition(request: &Object, condition: &str) -> bool {
    let mut conditions = request.list(&["status", "conditions"]).iter();
    conditions.any(|entry| text_of(entry, "type") == condition && entry["status"] == "True")
}

fn condition_summary(request: &Object) -> String {
    let decision = ["Denied", "Approved"]
        .into_iter()
        .find(|name| has_condition(request, name));
    let failed = has_condition(request, "Failed").then_some("Failed");
    let issued = is_non_empty(request.get(&["status"]), "certificate").then_some("Issued");
    let parts = [decision.or(Some("Pending")), failed, issued]
        .into_iter()
        .flatten();
    parts.collect::<Vec<_>>().join(",")
}
