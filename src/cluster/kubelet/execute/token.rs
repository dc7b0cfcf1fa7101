//! Requests service account tokens that are bound to a pod.

use orc_base::{Context, Result};
use orc_kube::Object;
use orc_reconcile::object::ResourceExt;
use serde_json::json;

use crate::config::Peers;
use crate::desired::DesiredPod;

pub(super) fn account(desired: &DesiredPod) -> &str {
    desired
        .spec()
        .service_account_name
        .as_deref()
        .unwrap_or("default")
}

/// Returns the TokenRequest with its status. An empty audience means the API server.
pub(super) async fn request(
    peers: &dyn Peers,
    desired: &DesiredPod,
    audience: &str,
    seconds: i64,
) -> Result<Object> {
    let (pod, account) = (&desired.pod, account(desired));
    let request = Object::from_value(json!({
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenRequest",
        "spec": {
            "audiences": Vec::from_iter(Some(audience).filter(|audience| !audience.is_empty())),
            "expirationSeconds": seconds,
            "boundObjectRef": { "apiVersion": "v1", "kind": "Pod", "name": pod.name(), "uid": pod.uid() },
        },
    }))?;
    let response = peers.token(pod.namespace(), account, request).await;
    response.context(|| format!("request a token for service account {account:?}"))
}
