//! Records the requester of a CertificateSigningRequest, and checks that approvers and signers are authorized
//! for its `signerName`.

use async_trait::async_trait;
use orc_kube::kinds::{CERTIFICATE_REQUEST, csr_has_condition};
use orc_kube::pki::identity::ADMIN_GROUP;
use orc_kube::{Object, Result};
use serde_json::json;

use crate::auth::decision::Attributes;
use crate::auth::rbac::Policy;
use crate::local::admission::request::{Plugin, Request};

pub(super) struct Certificates;

#[async_trait]
impl Plugin for Certificates {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind == &CERTIFICATE_REQUEST
    }

    async fn mutate(&self, request: &Request<'_>, object: &mut Object) -> Result<()> {
        if let (None, Some(user)) = (request.old, request.user) {
            object.set(&["spec", "username"], user.name.as_str());
            object.set(&["spec", "uid"], user.uid.as_str());
            object.set(&["spec", "groups"], user.groups.clone());
            object.set(&["spec", "extra"], json!(user.extra));
        }
        Ok(())
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        let (Some(old), Some(user)) = (request.old, request.user) else {
            return Ok(());
        };
        let changes_approval = ["Approved", "Denied"]
            .into_iter()
            .any(|name| csr_has_condition(object, name) != csr_has_condition(old, name));
        let verb = match request.subresource {
            "approval" => "approve",
            "status" if changes_approval => {
                return request.forbid(
                    object,
                    "only the approval subresource may approve or deny a request",
                );
            }
            "status"
                if object.at(&["status", "certificate"]) != old.at(&["status", "certificate"]) =>
            {
                "sign"
            }
            _ => return Ok(()),
        };
        let signer = old.text(&["spec", "signerName"]);
        for name in [
            signer.to_owned(),
            format!("{}/*", signer.split('/').next().unwrap_or_default()),
        ] {
            let attributes = Attributes {
                verb: verb.to_owned(),
                group: CERTIFICATE_REQUEST.group.to_owned(),
                resource: "signers".to_owned(),
                name,
                ..Attributes::default()
            };
            if user.is_in_group(ADMIN_GROUP)
                || Policy::latest(request.objects)
                    .allows(user, &attributes)
                    .await?
            {
                return Ok(());
            }
        }
        request.forbid(
            object,
            &format!("user not permitted to {verb} requests with signerName {signer:?}"),
        )
    }
}
