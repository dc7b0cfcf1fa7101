//! Lets the ingress controller reject an invalid route before it replaces a valid one.

use async_trait::async_trait;
use orc_kube::kinds::{INGRESS, INGRESS_CLASS, NAMESPACE, SERVICE};
use orc_kube::{Object, Result, Status};
use orc_store::Consistency;

use crate::local::admission::request::{Plugin, Request};

pub(super) struct Routes;

#[async_trait]
impl Plugin for Routes {
    fn handles(&self, request: &Request<'_>) -> bool {
        [&INGRESS, &INGRESS_CLASS, &NAMESPACE, &SERVICE].contains(&request.kind)
            || request.kind.group == "gateway.networking.k8s.io"
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        let classes = if request.kind == &INGRESS && request.subresource.is_empty() {
            request
                .cluster
                .list_stored(&INGRESS_CLASS, "", Consistency::Local)
                .await?
        } else {
            Vec::new()
        };
        // Status updates are exempt: orc claims a route by writing its first status.
        if request.kind.custom && !request.subresource.is_empty() {
            return Ok(());
        }
        let warnings = (request.cluster.settings.validate_routes)(object, request.old, &classes)
            .map_err(|error| {
                Status::bad_request(format!(
                    "{} {:?} is invalid: {error}",
                    request.kind.kind,
                    object.name()
                ))
            })?;
        warnings
            .into_iter()
            .for_each(|warning| request.warn(warning));
        Ok(())
    }
}
