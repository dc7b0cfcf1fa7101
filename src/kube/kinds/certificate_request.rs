//! Certificate signing requests.

use k8s_openapi::api::certificates::v1 as api;

use crate::field::Path;
use crate::json::{holds, text as text_of};
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::cells::{AGE, NAME, duration, none, text, text_column, text_field};
use crate::kinds::checks::required;
use crate::kinds::plain::{global, with_status};
use crate::object::Object;

/// The one signer that orc implements.
pub const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

/// `certificatesigningrequests.certificates.k8s.io`.
pub static CERTIFICATE_REQUEST: ObjectKind = ObjectKind {
    short_names: &["csr"],
    subresources: &[Subresource::Status, Subresource::Approval],
    has_generation: false,
    fields: &[text_field!("spec", "signerName")],
    columns: &[
        NAME,
        AGE,
        text_column!(text, "SignerName", ["spec", "signerName"]),
        text_column!(text, "Requestor", ["spec", "username"]),
        text("RequestedDuration", |request, _| {
            let seconds = request.get(&["spec", "expirationSeconds"]).as_u64();
            none(seconds.map(duration).unwrap_or_default()).into()
        }),
        text("Condition", |request, _| condition(request).into()),
    ],
    prepare_update: |new, old| new.set(&["spec"], old.get(&["spec"]).clone()),
    validate: |request, causes| {
        let (spec, path) = (request.get(&["spec"]), Path::new("spec"));
        required(spec, &["request", "signerName"], &path, causes);
        if !holds(spec, "usages") {
            causes.required(&path.child("usages"), "");
        }
        if let Some(seconds) = spec["expirationSeconds"]
            .as_i64()
            .filter(|seconds| *seconds < 600)
        {
            let why = "may not specify a duration less than 600 seconds (10 minutes)";
            causes.invalid(&path.child("expirationSeconds"), seconds, why);
        }
    },
    validate_update: |new, old, causes| {
        let path = Path::new("status.conditions");
        if is(new, "Approved") && is(new, "Denied") {
            causes.invalid(
                &path,
                "Denied",
                "Approved and Denied conditions are mutually exclusive",
            );
        }
        for name in ["Approved", "Denied", "Failed"] {
            if is(old, name) && !is(new, name) {
                causes.forbidden(
                    &path,
                    &format!("updates may not remove a condition of type {name:?}"),
                );
            }
        }
    },
    ..global(with_status::<api::CertificateSigningRequest>(
        "certificatesigningrequest",
    ))
};

/// Whether a request has a condition.
pub fn is(request: &Object, condition: &str) -> bool {
    let mut conditions = request.list(&["status", "conditions"]).iter();
    conditions.any(|one| text_of(one, "type") == condition && one["status"] == "True")
}

fn condition(request: &Object) -> String {
    let decision = ["Denied", "Approved"]
        .into_iter()
        .find(|name| is(request, name));
    let failed = is(request, "Failed").then_some("Failed");
    let issued = holds(request.get(&["status"]), "certificate").then_some("Issued");
    let words = [decision.or(Some("Pending")), failed, issued]
        .into_iter()
        .flatten();
    words.collect::<Vec<_>>().join(",")
}
