//! Whether somebody may do it: the fixed rights, a node's relation to an object, RBAC, and then the configured authorizers.

use crate::auth::decision::{Attributes, Decision, Question};
use crate::auth::rbac::Policy;
use crate::auth::{node, rules};
use crate::local::LocalObjects;
use orc_kube::Object;
use orc_kube::kinds::{LEASE, NODE, PERSISTENT_VOLUME, POD};
use orc_kube::node_keys::WIREGUARD_KEY;
use orc_kube::selector::FieldSelector;
use orc_kube::user::User;
use orc_kube::{ListOptions, Objects, Patch, Scope, Target, WriteOptions};
use orc_kube::{Reason, Result, Status};

/// `Ok` with the reason when they may, 403 when not.
pub(super) async fn check(
    objects: &LocalObjects,
    user: &User,
    wanted: &Attributes,
) -> Result<&'static str> {
    let config = &objects.context.settings.config;
    let allowed = match rules::decide(user, wanted) {
        Decision::Allow(why) => Some(why),
        Decision::Ask(question) if holds(objects, &question).await? => {
            Some("nodes may access resources related to their pods")
        }
        _ if Policy::local(objects).allows(user, wanted).await? => {
            Some("RBAC: allowed by a role binding")
        }
        _ if config.abac.allows(user, wanted) => Some("ABAC: allowed by a policy"),
        _ => match &config.webhook {
            Some(webhook) if webhook.allows(user, wanted).await => {
                Some("allowed by the authorization webhook")
            }
            _ => None,
        },
    };
    allowed.ok_or_else(|| forbidden(wanted, &rules::refusal(user, wanted)))
}

/// 403 in the words of the real server.
pub(super) fn forbidden(wanted: &Attributes, why: &str) -> Status {
    let resource = match wanted.group.as_str() {
        "" => wanted.resource.clone(),
        group => format!("{}.{group}", wanted.resource),
    };
    let text = match (wanted.resource.as_str(), wanted.name.as_str()) {
        ("", _) => format!("forbidden: {why}"),
        (_, "") => format!("{resource} is forbidden: {why}"),
        (_, name) => format!("{resource} \"{name}\" is forbidden: {why}"),
    };
    Status::new(Reason::Forbidden, text)
}

async fn holds(objects: &dyn Objects, question: &Question) -> Result<bool> {
    match question {
        Question::PodIsOn {
            namespace,
            pod,
            node,
        } => match objects.get(&Target::new(&POD, namespace, pod), "").await {
            Ok(pod) => Ok(pod.text(&["spec", "nodeName"]) == node),
            Err(status) if status.reason() == Reason::NotFound => Ok(false),
            Err(status) => Err(status),
        },
        Question::VolumeIsLocalTo { volume, node } => {
            match objects
                .get(&Target::new(&PERSISTENT_VOLUME, "", volume), "")
                .await
            {
                Ok(volume) => Ok(volume.label(orc_kube::volume_keys::NODE) == Some(node)),
                Err(status) if status.reason() == Reason::NotFound => Ok(false),
                Err(status) => Err(status),
            }
        }
        Question::IsUsedOn {
            resource,
            namespace,
            name,
            node,
        } => {
            let options = ListOptions {
                fields: FieldSelector::equal("spec.nodeName", node),
                ..ListOptions::default()
            };
            let pods = objects
                .list(&Scope::inside(&POD, namespace), &options)
                .await?;
            let uses = |pod| node::uses(pod, node, resource, name);
            Ok(pods.items.iter().any(uses))
        }
    }
}

/// What a machine writes to its own Node, checked before it is written.
pub(super) enum NodeWrite<'w> {
    Whole(&'w Object),
    Patch(&'w Patch),
}

/// 403 when a machine reaches further than itself by the object it writes. Everybody else passes.
pub(super) async fn check_write(
    objects: &dyn Objects,
    user: &User,
    wanted: &Attributes,
    target: &Target,
    write: NodeWrite<'_>,
) -> Result<()> {
    let Some(own) = user.node() else {
        return Ok(());
    };
    if let NodeWrite::Whole(pod) = write
        && target.kind == &orc_kube::kinds::POD
        && target.subresource.is_none()
    {
        return node::check_mirror_pod(own, pod).map_err(|why| forbidden(wanted, why));
    }
    let is_own_kind = target.kind == &NODE || target.kind == &LEASE;
    if is_own_kind && target.name != own {
        return Err(forbidden(
            wanted,
            "a node may only modify its own Node and Lease",
        ));
    }
    if target.kind != &NODE {
        return Ok(());
    }
    let current = match objects.get(&Target::new(&NODE, "", own), "").await {
        Ok(current) => Some(current),
        Err(status) if status.reason() == Reason::NotFound => None,
        Err(status) => return Err(status),
    };
    let patched;
    let next = match write {
        NodeWrite::Whole(object) => object,
        // What it does could depend on what is there by then.
        NodeWrite::Patch(Patch::Json(_)) => {
            return Err(forbidden(
                wanted,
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
    if next.name() != own {
        return Err(forbidden(
            wanted,
            "a node may only modify its own Node and Lease",
        ));
    }
    let key = |node: &Object| node.annotation(WIREGUARD_KEY).map(str::to_owned);
    if key(next) != current.as_ref().and_then(key) {
        let nodes = objects
            .list(&Scope::all(&NODE), &ListOptions::default())
            .await?;
        node::check_own_key(next, &nodes.items).map_err(|why| forbidden(wanted, &why))?;
    }
    node::check_own_node(current.as_ref(), next).map_err(|why| forbidden(wanted, &why))
}
