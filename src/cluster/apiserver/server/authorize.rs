//! Authorizes requests, and restricts what a node may write.

use crate::auth::chain::{self, forbidden};
use crate::auth::decision::Attributes;
use crate::auth::{node, node_storage};
use crate::local::LocalObjects;
use orc_kube::Object;
use orc_kube::kinds::{CSI_NODE, LEASE, NODE, PERSISTENT_VOLUME_CLAIM};
use orc_kube::node_keys::WIREGUARD_KEY;
use orc_kube::user::User;
use orc_kube::{ListOptions, Objects, Patch, Scope, Target, WriteOptions};
use orc_kube::{Reason, Result};

/// Returns the reason if the request is allowed, and fails with 403 otherwise.
pub(super) async fn check(
    objects: &LocalObjects,
    user: &User,
    attributes: &Attributes,
) -> Result<&'static str> {
    chain::check(objects, &objects.context.settings.config, user, attributes).await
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
