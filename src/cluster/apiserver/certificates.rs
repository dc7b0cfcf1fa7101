//! Signs approved CertificateSigningRequests for client certificates, and deletes old requests. Runs on the
//! leader.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::StreamExt as _;
use orc_base::{Clock, Error, Result, Time};
use orc_kube::json::{is_non_empty, strings};
use orc_kube::kinds::{CERTIFICATE_REQUEST, CLIENT_SIGNER, csr_has_condition};
use orc_kube::{
    DeleteOptions, ListOptions, Object, Objects, Scope, Subresource, Target, WatchOptions,
    WriteOptions, format_time,
};
use serde_json::json;

use crate::membership::Membership;

const MAX_LIFETIME: Duration = Duration::from_secs(365 * 86_400);
const RETENTION: Duration = Duration::from_secs(86_400);
/// The retry interval after a failed write.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// Returns only on error.
pub async fn sign_requests(
    objects: &dyn Objects,
    members: &Membership,
    clock: &dyn Clock,
) -> Result<()> {
    let scope = Scope::all(&CERTIFICATE_REQUEST);
    loop {
        let list = objects.list(&scope, &ListOptions::default()).await?;
        for request in list.items {
            if let Err(error) = handle(objects, members, request, clock.now()).await {
                tracing::warn!(%error, "process a certificate signing request");
            }
        }
        let options = WatchOptions {
            version: list.version,
            ..WatchOptions::default()
        };
        let mut changes = objects.watch(&scope, &options).await?;
        // List again after any change, or after the timeout.
        let _ = tokio::time::timeout(RESYNC_INTERVAL, changes.next()).await;
    }
}

async fn handle(
    objects: &dyn Objects,
    members: &Membership,
    mut request: Object,
    now: Time,
) -> Result<()> {
    let target = Target::for_object(&CERTIFICATE_REQUEST, &request);
    if request
        .creation_time()
        .is_some_and(|created| now.since(created) > RETENTION)
    {
        return Ok(objects
            .delete(&target, &DeleteOptions::default())
            .await
            .map(drop)?);
    }
    let spec = request.get(&["spec"]);
    let is_done = is_non_empty(request.get(&["status"]), "certificate")
        || csr_has_condition(&request, "Failed");
    if spec["signerName"] != CLIENT_SIGNER || !csr_has_condition(&request, "Approved") || is_done {
        return Ok(());
    }
    let signer = members.roots().await?.signer()?;
    let lifetime = spec["expirationSeconds"]
        .as_u64()
        .map_or(MAX_LIFETIME, Duration::from_secs)
        .min(MAX_LIFETIME);
    let pem = BASE64_STANDARD
        .decode(request.text(&["spec", "request"]))
        .unwrap_or_default();
    let signed = match strings(spec, "usages")
        .find(|usage| !["client auth", "digital signature", "key encipherment"].contains(usage))
    {
        Some(usage) => Err(Error::invalid(format!(
            "invalid usage for client certificate: {usage}"
        ))),
        None => signer.sign_user(&String::from_utf8_lossy(&pem), now, lifetime),
    };
    match signed {
        Ok(certificate) => request.set(
            &["status", "certificate"],
            BASE64_STANDARD.encode(certificate),
        ),
        Err(error) => {
            let mut conditions = request.list(&["status", "conditions"]).to_vec();
            conditions.push(json!({
                "type": "Failed", "status": "True", "reason": "SignerValidationFailure",
                "message": error.to_string(), "lastUpdateTime": format_time(now),
            }));
            request.set(&["status", "conditions"], conditions);
        }
    }
    let options = WriteOptions::by("certificate-controller");
    Ok(objects
        .update(
            &target.with_subresource(Subresource::Status),
            request,
            &options,
        )
        .await
        .map(drop)?)
}
