//! Pod rules that both the API server and nodes enforce, because static pods bypass admission.
//!
//! A static pod runs from a file on its node and is represented in the API by a mirror pod. Both have the
//! same UID, so logs, metrics and network policies need no special case. That UID is 32 hex digits without
//! dashes and is derived from the namespace and name, so a forged mirror pod cannot reach another pod's
//! containers.

use orc_base::id::hex;
use ring::digest::{SHA256, digest};
use serde_json::Value;

use crate::object::Object;

/// The annotation of a mirror pod, with a hash of the manifest.
pub const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// The fields through which a pod refers to other objects.
const REFERENCE_FIELDS: &str = "clusterTrustBundle configMap configMapKeyRef configMapRef csi ephemeral imagePullSecrets \
    persistentVolumeClaim podCertificate resourceClaims secret secretKeyRef secretRef serviceAccount serviceAccountName \
    serviceAccountToken";

/// The uid that a new pod gets if it is a mirror pod.
pub fn mirror_uid(pod: &Object) -> Option<String> {
    let manifest = pod
        .annotation(MIRROR_ANNOTATION)
        .filter(|_| pod.kind() == "Pod")?;
    let identity = format!("{}/{}/{manifest}", pod.namespace(), pod.name());
    Some(hash(identity.as_bytes()))
}

/// The first 128 bits of the SHA-256, in hex.
pub fn hash(bytes: &[u8]) -> String {
    hex(&digest(&SHA256, bytes).as_ref()[..16])
}

/// Whether this is the uid of a static pod and its mirror pod.
pub fn is_static(uid: &str) -> bool {
    uid.len() == 32 && uid.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Rejects a static pod that refers to another object, because its mirror pod would give the node access to
/// that object. A node does not admit its static pods, so their OS is checked here too.
pub fn check_static(pod: &Object) -> Result<(), String> {
    if pod.text(&["spec", "os", "name"]) == "windows" {
        return Err("spec.os.name: all nodes run Linux".into());
    }
    find_reference(pod.get(&["spec"])).map_or(Ok(()), |field| {
        Err(format!(
            "{field}: a static pod may not refer to other API objects"
        ))
    })
}

fn find_reference(value: &Value) -> Option<&str> {
    match value {
        Value::Object(map) => map.iter().find_map(|(key, child)| match key.as_str() {
            // Its keys are user-defined labels, not field names.
            "nodeSelector" => None,
            _ if REFERENCE_FIELDS.split(' ').any(|field| field == key) && child != "" => {
                Some(key.as_str())
            }
            _ => find_reference(child),
        }),
        Value::Array(list) => list.iter().find_map(find_reference),
        _ => None,
    }
}

/// The annotation in which admission records the handler of a pod's RuntimeClass for the node. Users cannot
/// change it.
pub const RUNTIME_HANDLER: &str = "orc.dev/runtime-handler";

/// Rejects a pod whose namespace settings no node can provide.
pub fn check_isolation(pod: &Object) -> Result<(), String> {
    let spec = pod.get(&["spec"]);
    let mut shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter();
    match shared.find(|field| spec["hostUsers"] == false && spec[field] == true) {
        Some(field) => Err(format!(
            "spec.{field}: Forbidden: when `hostUsers` is false"
        )),
        None => Ok(()),
    }
}
