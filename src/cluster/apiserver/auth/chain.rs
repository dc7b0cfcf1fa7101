//! The authorization chain: built-in rules, the node authorizer, RBAC, then the configured ABAC policy and
//! webhook.

use orc_kube::kinds::{PERSISTENT_VOLUME, POD, VOLUME_ATTACHMENT};
use orc_kube::selector::FieldSelector;
use orc_kube::user::User;
use orc_kube::{ListOptions, Objects, Reason, Result, Scope, Status, Target};

use crate::auth::decision::{Attributes, Decision, NodeCondition};
use crate::auth::rbac::Policy;
use crate::auth::{node, node_storage, rules};
use crate::config::Config;

/// Returns the reason if the request is allowed, and fails with 403 otherwise.
pub(crate) async fn check(
    objects: &dyn Objects,
    config: &Config,
    user: &User,
    attributes: &Attributes,
) -> Result<&'static str> {
    let allowed = match rules::decide(user, attributes) {
        Decision::Allow(reason) => Some(reason),
        Decision::AllowIf(condition) if condition_holds(objects, &condition).await? => {
            Some("nodes may access resources related to their pods")
        }
        _ if Policy::local(objects).allows(user, attributes).await? => {
            Some("RBAC: allowed by a role binding")
        }
        _ if config.abac.allows(user, attributes) => Some("ABAC: allowed by a policy"),
        _ => match &config.webhook {
            Some(webhook) if webhook.allows(user, attributes).await => {
                Some("allowed by the authorization webhook")
            }
            _ => None,
        },
    };
    allowed.ok_or_else(|| forbidden(attributes, &rules::forbidden_message(user, attributes)))
}

/// A 403 status, worded as in kube-apiserver.
pub(crate) fn forbidden(attributes: &Attributes, reason: &str) -> Status {
    let resource = match attributes.group.as_str() {
        "" => attributes.resource.clone(),
        group => format!("{}.{group}", attributes.resource),
    };
    let text = match (attributes.resource.as_str(), attributes.name.as_str()) {
        ("", _) => format!("forbidden: {reason}"),
        (_, "") => format!("{resource} is forbidden: {reason}"),
        (_, name) => format!("{resource} \"{name}\" is forbidden: {reason}"),
    };
    Status::new(Reason::Forbidden, text)
}

async fn condition_holds(objects: &dyn Objects, condition: &NodeCondition) -> Result<bool> {
    match condition {
        NodeCondition::RunsPod {
            namespace,
            pod,
            node,
        } => match objects.get(&Target::new(&POD, namespace, pod), "").await {
            Ok(pod) => Ok(pod.text(&["spec", "nodeName"]) == node),
            Err(status) if status.reason() == Reason::NotFound => Ok(false),
            Err(status) => Err(status),
        },
        NodeCondition::HoldsVolume { volume, node } => {
            match objects
                .get(&Target::new(&PERSISTENT_VOLUME, "", volume), "")
                .await
            {
                Ok(volume) => Ok(volume.label(orc_kube::volume_keys::NODE_LABEL) == Some(node)),
                Err(status) if status.reason() == Reason::NotFound => Ok(false),
                Err(status) => Err(status),
            }
        }
        NodeCondition::OwnsAttachment { name, node } => match objects
            .get(&Target::new(&VOLUME_ATTACHMENT, "", name), "")
            .await
        {
            Err(status) if status.reason() == Reason::NotFound => Ok(true),
            found => Ok(found?.text(&["spec", "nodeName"]) == node),
        },
        NodeCondition::UsesObject {
            resource,
            namespace,
            name,
            node,
        } => {
            // Most requests are for the root certificate or a token, which any one pod uses.
            for limit in [1, 0] {
                let options = ListOptions {
                    fields: FieldSelector::equal("spec.nodeName", node),
                    limit,
                    ..ListOptions::default()
                };
                let pods = objects
                    .list(&Scope::namespaced(&POD, namespace), &options)
                    .await?;
                if pods
                    .items
                    .iter()
                    .any(|pod| node::uses(pod, node, resource, name))
                {
                    return Ok(true);
                }
            }
            Ok(resource == "secrets"
                && node_storage::needs_secret(objects, node, namespace, name).await?)
        }
    }
}
