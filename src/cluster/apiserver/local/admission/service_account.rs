//! The ServiceAccount admission plugin: mounts the service account token into new pods, as kube-apiserver
//! does.
//!
//! The account must exist, except for `default`: a controller creates that shortly after its namespace, and
//! the pod waits for it.

use serde_json::{Value, json};

use async_trait::async_trait;
use orc_kube::kinds::{POD, SERVICE_ACCOUNT};
use orc_kube::{Object, Reason, Result, Target, pod_rules};

use crate::auth::jwt::POD_LIFETIME;
use crate::local::admission::request::{Plugin, Request};

const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME_NAME: &str = "kube-api-access";

pub(super) struct ServiceAccount;

#[async_trait]
impl Plugin for ServiceAccount {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&POD)
    }

    async fn validate(&self, request: &Request<'_>, pod: &Object) -> Result<()> {
        if pod_rules::is_static(pod.uid()) {
            pod_rules::check_static(pod).or_else(|message| request.forbid(pod, &message))?;
        }
        Ok(())
    }

    async fn mutate(&self, request: &Request<'_>, pod: &mut Object) -> Result<()> {
        if pod_rules::is_static(pod.uid()) {
            return Ok(());
        }
        if pod.text(&["spec", "serviceAccountName"]).is_empty() {
            pod.set(&["spec", "serviceAccountName"], "default");
            pod.set(&["spec", "serviceAccount"], "default");
        }
        let name = pod.text(&["spec", "serviceAccountName"]);
        let target = Target::new(&SERVICE_ACCOUNT, pod.namespace(), name);
        let account = match request.objects.get(&target, "").await {
            Err(status) if status.reason() == Reason::NotFound => None,
            found => Some(found?),
        };
        if account.is_none() && name != "default" {
            let message = format!(
                "error looking up service account {}/{name}: serviceaccount {name:?} not found",
                pod.namespace()
            );
            return request.forbid(pod, &message);
        }
        if should_automount(pod, account.as_ref()) {
            mount_token(pod);
        }
        let secrets = account
            .as_ref()
            .map_or(&[][..], |account| account.list(&["imagePullSecrets"]));
        if !secrets.is_empty() && pod.list(&["spec", "imagePullSecrets"]).is_empty() {
            pod.set(&["spec", "imagePullSecrets"], secrets.to_vec());
        }
        Ok(())
    }
}

/// The pod's `automountServiceAccountToken` takes precedence over the service account's.
fn should_automount(pod: &Object, account: Option<&Object>) -> bool {
    let pod_setting = pod.at(&["spec", "automountServiceAccountToken"]);
    let account_setting = account.and_then(|account| account.at(&["automountServiceAccountToken"]));
    pod_setting.or(account_setting).and_then(Value::as_bool) != Some(false)
}

/// Mounts the token in every container that has no other mount at that path.
fn mount_token(pod: &mut Object) {
    let mut mounted = false;
    for list in ["initContainers", "containers"] {
        let mut containers = pod.list(&["spec", list]).to_vec();
        for container in &mut containers {
            let mut mounts = container["volumeMounts"].as_array().cloned();
            let mounts = mounts.get_or_insert_default();
            if mounts.iter().any(|mount| mount["mountPath"] == MOUNT_PATH) {
                continue;
            }
            mounts.push(json!({ "name": VOLUME_NAME, "mountPath": MOUNT_PATH, "readOnly": true }));
            container["volumeMounts"] = mounts.clone().into();
            mounted = true;
        }
        if !containers.is_empty() {
            pod.set(&["spec", list], containers);
        }
    }
    let mut volumes = pod.list(&["spec", "volumes"]).to_vec();
    if mounted && !volumes.iter().any(|volume| volume["name"] == VOLUME_NAME) {
        volumes.push(token_volume());
        pod.set(&["spec", "volumes"], volumes);
    }
}

fn token_volume() -> Value {
    let namespace = json!({ "apiVersion": "v1", "fieldPath": "metadata.namespace" });
    json!({ "name": VOLUME_NAME, "projected": { "defaultMode": 0o644, "sources": [
        { "serviceAccountToken": { "path": "token", "expirationSeconds": POD_LIFETIME.as_secs() } },
        { "configMap": {
            "name": "kube-root-ca.crt", "items": [{ "key": "ca.crt", "path": "ca.crt" }],
        } },
        { "downwardAPI": { "items": [{ "path": "namespace", "fieldRef": namespace }] } },
    ] } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_the_token_idempotently() {
        let object = |value| Object::from_value(value).unwrap();
        let with_own_mount =
            json!({ "name": "b", "volumeMounts": [{ "name": "v", "mountPath": MOUNT_PATH }] });
        let mut pod = object(json!({ "apiVersion": "v1", "kind": "Pod", "spec": {
            "containers": [{ "name": "a" }, with_own_mount],
        } }));
        mount_token(&mut pod);
        let containers = pod.list(&["spec", "containers"]);
        assert_eq!(containers[0]["volumeMounts"][0]["name"], VOLUME_NAME);
        assert_eq!(containers[1], with_own_mount);
        let once = pod.clone();
        mount_token(&mut pod);
        assert_eq!(pod, once);
        let account = object(json!({
            "apiVersion": "v1", "kind": "ServiceAccount", "automountServiceAccountToken": false,
        }));
        assert!(should_automount(&pod, None) && !should_automount(&pod, Some(&account)));
        pod.set(&["spec", "automountServiceAccountToken"], true);
        assert!(should_automount(&pod, Some(&account)));
    }
}
