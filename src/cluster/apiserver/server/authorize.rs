//! The authorization chain: built-in rules, the node authorizer, RBAC, then the configured ABAC policy and
//! webhook.

use crate::auth::decision::{Attributes, Decision, NodeCondition};
use crate::auth::rbac::Policy;
use crate::auth::{node, node_storage, rules};
use crate::local::LocalObjects;
use orc_kube::Object;
use orc_kube::kinds::{
    CSI_NODE, LEASE, NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD, VOLUME_ATTACHMENT,
};
use orc_kube::node_keys::WIREGUARD_KEY;
use orc_kube::selector::FieldSelector;
use orc_kube::user::User;
use orc_kube::{ListOptions, Objects, Patch, Scope, Target, WriteOptions};
use orc_kube::{Reason, Result, Status};

/// Returns the reason if the request is allowed, and fails with 403 otherwise.
pub(super) async fn check(
    objects: &LocalObjects,
    user: &User,
    attributes: &Attributes,
) -> Result<&'static str> {
    let config = &objects.context.settings.config;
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
pub(super) fn forbidden(attributes: &Attributes, reason: &str) -> Status {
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

/// A node's write, checked before it is applied.
pub(super) enum NodeWrite<'w> {
    Object(&'w Object),
    Patch(&'w Patch),
}

/// NodeRestriction: fails with 403 if a node writes an object or field that it may not. Other users pass.
pub(super) async fn check_write(
    objects: &dyn Objects,
    user: &User,
    attributes: &Attributes,
    target: &Target,
    write: NodeWrite<'_>,
) -> Result<()> {
    let Some(node_name) = user.node() else {
        return Ok(());
    };
    if let NodeWrite::Object(pod) = write
        && target.kind == &orc_kube::kinds::POD
        && target.subresource.is_none()
    {
        return node::check_mirror_pod(node_name, pod)
            .map_err(|reason| forbidden(attributes, reason));
    }
    if target.kind == &PERSISTENT_VOLUME_CLAIM
        && !matches!(write, NodeWrite::Patch(patch) if node_storage::reports_expansion(patch))
    {
        return Err(forbidden(
            attributes,
            "a node may only report the expansion of a claim",
        ));
    }
    if target.kind == &CSI_NODE && target.name != node_name {
        return Err(forbidden(
            attributes,
            "a node may only modify its own CSINode",
        ));
    }
    let is_own_kind = target.kind == &NODE || target.kind == &LEASE;
    if is_own_kind && target.name != node_name {
        return Err(forbidden(
            attributes,
            "a node may only modify its own Node and Lease",
        ));
    }
    if target.kind != &NODE {
        return Ok(());
    }
    let current = match objects.get(&Target::new(&NODE, "", node_name), "").await {
        Ok(current) => Some(current),
        Err(status) if status.reason() == Reason::NotFound => None,
        Err(status) => return Err(status),
    };
    let patched;
    let next = match write {
        NodeWrite::Object(object) => object,
        // The effect of a JSON patch could depend on the object's state when it is applied.
        NodeWrite::Patch(Patch::Json(_)) => {
            return Err(forbidden(
                attributes,
                "a node may not use JSON patch on its own objects",
            ));
        }
        NodeWrite::Patch(patch) => {
            let options = WriteOptions {
                dry_run: true,
                force: true,
                ..WriteOptions::by("node-restriction")
            };
            patched = objects.patch(target, patch, &options).await?.object;
            &patched
        }
    };
    if next.name() != node_name {
        return Err(forbidden(
            attributes,
            "a node may only modify its own Node and Lease",
        ));
    }
    let key = |node: &Object| node.annotation(WIREGUARD_KEY).map(str::to_owned);
    if key(next) != current.as_ref().and_then(key) {
        let nodes = objects
            .list(&Scope::all(&NODE), &ListOptions::default())
            .await?;
        node::check_own_key(next, &nodes.items).map_err(|reason| forbidden(attributes, &reason))?;
    }
    let next = node_storage::without_new_topology(objects, current.as_ref(), next).await?;
    node::check_own_node(current.as_ref(), &next).map_err(|reason| forbidden(attributes, &reason))
}
