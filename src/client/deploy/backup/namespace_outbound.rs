//! Closes or opens the way out of a namespace's clone. Does no I/O.

use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyPeer, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use orc_base::Result;
use orc_compose::document::remove;
use orc_kube::kinds::NETWORK_POLICY;
use serde_json::Value;

use crate::backup::objects::{builtin_target, title};

const POLICY: &str = "orc-no-outbound";

pub(super) fn is_policy(object: &Value) -> bool {
    object["kind"] == NETWORK_POLICY.kind && builtin_target(object).is_some()
}

/// Removes the policy that closes an original which is itself a clone.
pub(super) fn open(objects: &mut Vec<Value>) {
    objects.retain(|object| !is_policy(object) || object["metadata"]["name"] != POLICY);
}

/// Lets the pods connect only to each other. No policy applies to their node's DNS server. Returns how the clone
/// differs.
pub(super) fn close(objects: &mut Vec<Value>, namespace: &str) -> Result<Vec<String>> {
    open(objects);
    let mut notes = Vec::new();
    // Policies add up, so any other egress rule could open the way again.
    for policy in objects.iter_mut().filter(|object| is_policy(object)) {
        if remove(&mut policy["spec"], &["egress"]) {
            notes.push(format!("{} has no egress rules", title(policy)));
        }
    }
    let neighbours = NetworkPolicyPeer {
        pod_selector: Some(LabelSelector::default()),
        ..NetworkPolicyPeer::default()
    };
    objects.push(serde_json::to_value(NetworkPolicy {
        metadata: ObjectMeta {
            name: Some(POLICY.to_owned()),
            namespace: Some(namespace.to_owned()),
            ..ObjectMeta::default()
        },
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(LabelSelector::default()),
            policy_types: Some(vec!["Egress".to_owned()]),
            egress: Some(vec![NetworkPolicyEgressRule {
                to: Some(vec![neighbours]),
                ports: None,
            }]),
            ingress: None,
        }),
    })?);
    notes.push(
        "pods cannot connect to anything outside the namespace; `--allow-outbound` lets them"
            .to_owned(),
    );
    Ok(notes)
}
