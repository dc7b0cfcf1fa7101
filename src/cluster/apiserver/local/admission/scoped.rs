//! Keeps a scoped user, whose role is limited to namespaces, from becoming root on a node.
//!
//! Pod Security judges pods, which controllers create without a user, so it cannot tell an editor's from an
//! administrator's. These rules judge the write instead. Unless the namespace has the level `privileged`, a scoped
//! user:
//!
//! - adds no pod, pod template or stored revision that violates `baseline`;
//! - cannot enter a pod that violates it, or change the ConfigMaps and Secrets that such a pod reads.
//!
//! Nor can they change the level. A service account is scoped only where a person could act as it, so that an
//! operator with a Role in its own namespace works as in Kubernetes.

use async_trait::async_trait;
use orc_kube::json::text;
use orc_kube::kinds::{
    CONFIG_MAP, CRON_JOB, DAEMON_SET, DEPLOYMENT, JOB, NAMESPACE, POD, REPLICA_SET,
    REPLICATION_CONTROLLER, ROLE, ROLE_BINDING, SECRET, STATEFUL_SET,
};
use orc_kube::pki::identity::ADMIN_GROUP;
use orc_kube::user::User;
use orc_kube::{ListOptions, Object, ObjectKind, Result, Scope, Status, Target};
use orc_store::Consistency;
use orc_swarm::identity::Identity;
use orc_swarm::keys::{APPLIED, PREVIOUS, SCOPED_WRITER};
use orc_swarm::lower::check::pod_template;
use serde_json::Value;

use crate::auth::decision::Attributes;
use crate::auth::node;
use crate::auth::rbac::Policy;
use crate::local::admission::pod_security::{ENFORCE, is_same, violation};
use crate::local::admission::references::Revision;
use crate::local::admission::request::{Operation, Plugin, Request};

const BASELINE: Option<&str> = Some("baseline");
const TEMPLATE_PATHS: [&[&str]; 3] = [
    &["spec", "template"],
    &["spec", "jobTemplate", "spec", "template"],
    // A ControllerRevision.
    &["data", "spec", "template"],
];
pub(super) const WORKLOADS: [&ObjectKind; 8] = [
    &DEPLOYMENT,
    &DAEMON_SET,
    &STATEFUL_SET,
    &CRON_JOB,
    &JOB,
    &REPLICA_SET,
    &REPLICATION_CONTROLLER,
    &POD,
];

pub(super) struct ScopedUsers;

#[async_trait]
impl Plugin for ScopedUsers {
    fn handles(&self, request: &Request<'_>) -> bool {
        !request.kind.custom && ordinary_user(request).is_some()
    }

    async fn mutate(&self, request: &Request<'_>, object: &mut Object) -> Result<()> {
        // Otherwise they could grant a service account their rights, delete their own binding, and go on with its token.
        if [&ROLE, &ROLE_BINDING].contains(&request.kind)
            && is_scoped(request, object.namespace()).await?
        {
            object.set(&["metadata", "annotations", SCOPED_WRITER], "true");
        }
        Ok(())
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        let namespace = object.namespace();
        if request.kind == &NAMESPACE {
            let is_changed = |old: &Object| old.label(ENFORCE) != object.label(ENFORCE);
            if request.old.is_some_and(is_changed) && is_scoped(request, object.name()).await? {
                let reason = format!("only a cluster administrator may change the label {ENFORCE}");
                return request.forbid(object, &reason);
            }
        } else if [&CONFIG_MAP, &SECRET].contains(&request.kind) {
            return check_source(request, object).await;
        } else if let Some(violation) = added_violation(request.old, object)
            // With a level, Pod Security decides.
            && is_scoped_without_level(request, namespace).await?
        {
            return request.forbid(object, &refusal(&violation, namespace));
        }
        Ok(())
    }
}

/// Checks `exec`, `attach` and `port-forward`.
pub(super) async fn check_connection(request: &Request<'_>, target: &Target) -> Result<()> {
    if !matches!(request.subresource, "exec" | "attach" | "portforward")
        || !is_restricted(request, &target.namespace).await?
    {
        return Ok(());
    }
    let pod = Target::new(&POD, &target.namespace, &target.name);
    match violation(BASELINE, &request.objects.get(&pod, "").await?) {
        Some(violation) => {
            let reason = refusal(&violation, &target.namespace);
            Err(Status::forbidden(&POD, &target.name, &reason))
        }
        None => Ok(()),
    }
}

/// A ConfigMap or Secret may hold a pod's scripts and variables.
async fn check_source(request: &Request<'_>, source: &Object) -> Result<()> {
    let namespace = source.namespace();
    let has_same_data = |old: &Object| {
        let mut fields = ["data", "binaryData"].into_iter();
        fields.all(|field| old.at(&[field]) == source.at(&[field]))
    };
    if request.old.is_some_and(has_same_data) || !is_restricted(request, namespace).await? {
        return Ok(());
    }
    for kind in WORKLOADS {
        let all = request
            .cluster
            .list_stored(kind, namespace, Consistency::Latest);
        for workload in all.await? {
            let uses_source = |pod: &&Object| {
                let node = pod.text(&["spec", "nodeName"]);
                node::uses(pod, node, request.kind.plural, source.name())
            };
            let pods = if kind == &POD {
                vec![workload.clone()]
            } else {
                templates(&workload)
            };
            let mut users = pods.iter().filter(uses_source);
            if let Some(violation) = users.find_map(|pod| violation(BASELINE, pod)) {
                let (user, reason) = (workload.name(), refusal(&violation, namespace));
                let reason = format!("{} {user} uses it, and {reason}", kind.singular);
                return request.forbid(source, &reason);
            }
        }
    }
    Ok(())
}

fn refusal(violation: &str, namespace: &str) -> String {
    format!(
        "violates {violation}; a role in one namespace allows that only if an administrator labels namespace {namespace} with {ENFORCE}=privileged"
    )
}

/// How the pods that `new` has or can lead to violate `baseline`, except for those of `old`.
fn added_violation(old: Option<&Object>, new: &Object) -> Option<String> {
    if new.kind() == POD.kind {
        return violation(BASELINE, new).filter(|_| !old.is_some_and(|old| is_same(old, new)));
    }
    let (mut known, mut added) = (Vec::new(), Vec::new());
    for (object, all) in old
        .map(|old| (old, &mut known))
        .into_iter()
        .chain([(new, &mut added)])
    {
        all.extend(templates(object).into_iter().map(Ok));
        all.extend(revision_templates(object));
    }
    added.retain(|template| !known.contains(template));
    added.iter().find_map(|template| match template {
        Ok(pod) => violation(BASELINE, pod),
        Err(error) => Some(format!(
            "PodSecurity: a stored revision is invalid: {error}"
        )),
    })
}

fn as_pod(template: &Value, namespace: &str) -> Option<Object> {
    let mut pod = Object::from_value(template.clone()).ok()?;
    pod.set(&["metadata", "namespace"], namespace);
    Some(pod)
}

pub(super) fn templates(workload: &Object) -> Vec<Object> {
    let found = TEMPLATE_PATHS.iter().filter_map(|path| workload.at(path));
    let pods = found.filter_map(|template| as_pod(template, workload.namespace()));
    pods.collect()
}

/// The pods of a service's stored revisions: a rollback writes their objects with the rights of the control plane,
/// and an administrator's `service update` builds new ones from their spec.
pub(super) fn revision_templates(workload: &Object) -> Vec<Result<Object, String>> {
    let (namespace, mut found) = (workload.namespace(), Vec::new());
    let texts = [APPLIED, PREVIOUS].map(|key| workload.annotation(key));
    // The namespace boundary refuses a revision that cannot be read.
    let read = |text| serde_json::from_str::<Revision>(text).ok();
    for Revision { spec, objects } in texts.into_iter().flatten().filter_map(read) {
        let stored = objects.iter().map(|object| &object["spec"]["template"]);
        found.extend(stored.filter_map(|template| as_pod(template, namespace).map(Ok)));
        match pod_template(&spec, &Identity::from_workload(workload)) {
            Ok(template) => found.extend(as_pod(&template, namespace).map(Ok)),
            Err(error) => found.push(Err(error.to_string())),
        }
    }
    found
}

async fn level(request: &Request<'_>, namespace: &str) -> Result<Option<String>> {
    let target = Target::new(&NAMESPACE, "", namespace);
    let namespace = request.objects.get(&target, "").await?;
    Ok(namespace.label(ENFORCE).map(str::to_owned))
}

/// The user, unless it is the control plane, a node or the administrator.
pub(super) fn ordinary_user<'r>(request: &Request<'r>) -> Option<&'r User> {
    let is_trusted = |user: &User| user.node().is_some() || user.is_in_group(ADMIN_GROUP);
    request.user.filter(|user| !is_trusted(user))
}

/// Whether a scoped user makes the request, in a namespace that has no level.
pub(super) async fn is_scoped_without_level(
    request: &Request<'_>,
    namespace: &str,
) -> Result<bool> {
    Ok(ordinary_user(request).is_some()
        && level(request, namespace).await?.is_none()
        && is_scoped(request, namespace).await?)
}

async fn is_restricted(request: &Request<'_>, namespace: &str) -> Result<bool> {
    Ok(is_scoped(request, namespace).await?
        && level(request, namespace).await?.as_deref() != Some("privileged"))
}

/// Whether the user could not make this request in all namespaces.
async fn is_scoped(request: &Request<'_>, namespace: &str) -> Result<bool> {
    let Some(user) = ordinary_user(request) else {
        return Ok(false);
    };
    if let Some(home) = user.service_account_namespace()
        && !is_handed_out(request, home).await?
        && (home == namespace || !is_handed_out(request, namespace).await?)
    {
        return Ok(false);
    }
    let verbs = match request.operation {
        Operation::Create => ["create", "patch"],
        Operation::Update | Operation::Delete => ["update", "patch"],
        Operation::Connect => ["create", "get"],
    };
    let rules = Policy::local(request.objects).rules(user, "").await?;
    let config = &request.cluster.settings.config;
    for verb in verbs {
        let everywhere = Attributes {
            verb: verb.to_owned(),
            group: request.kind.group.to_owned(),
            resource: request.kind.plural.to_owned(),
            subresource: request.subresource.to_owned(),
            ..Attributes::default()
        };
        if rules.iter().any(|rule| rule.allows(&everywhere))
            || config.abac.allows(user, &everywhere)
        {
            return Ok(false);
        }
        if let Some(webhook) = &config.webhook
            && webhook.allows(user, &everywhere).await
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a person has, or has used, a role in the namespace other than `view`.
async fn is_handed_out(request: &Request<'_>, namespace: &str) -> Result<bool> {
    let is_person = |subject: &Value| {
        subject["kind"] != "ServiceAccount" && !text(subject, "name").starts_with("system:")
    };
    let is_grant = |object: &Object| {
        let role = object.get(&["roleRef"]);
        let is_view = role["kind"] == "ClusterRole" && role["name"] == "view";
        object.annotation(SCOPED_WRITER).is_some()
            || !is_view && object.list(&["subjects"]).iter().any(is_person)
    };
    // The same replica of the store has authorized the request.
    let options = ListOptions {
        version: "0".into(),
        ..ListOptions::default()
    };
    for kind in [&ROLE_BINDING, &ROLE] {
        let scope = Scope::namespaced(kind, namespace);
        if request
            .objects
            .list(&scope, &options)
            .await?
            .items
            .iter()
            .any(is_grant)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
