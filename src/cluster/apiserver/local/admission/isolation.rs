//! Stops pods that require isolation that no node provides, or that set unsafe sysctls.
//!
//! In Kubernetes, a node fails a pod with a forbidden sysctl. Here the managers have the list of allowed ones, so the
//! pod is created as failed. A controller's pod is refused instead: it would be replaced as fast as the store can write.

use async_trait::async_trait;
use orc_kube::json::text;
use orc_kube::kinds::POD;
use orc_kube::{Object, Result, pod_rules};
use serde_json::Value;

use crate::local::admission::boundary::is_administrator;
use crate::local::admission::pod_security::is_safe_sysctl;
use crate::local::admission::request::{Plugin, Request};
use crate::local::admission::scoped::{ordinary_user, revision_templates, templates};

pub(super) struct Isolation;

#[async_trait]
impl Plugin for Isolation {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&POD)
    }

    async fn validate(&self, request: &Request<'_>, pod: &Object) -> Result<()> {
        pod_rules::check_isolation(pod).or_else(|message| request.forbid(pod, &message))?;
        match forbidden_sysctl(request, pod) {
            Some(message) if pod.controller().is_some() => return request.forbid(pod, &message),
            Some(message) => request.warn(message),
            None => {}
        }
        Ok(())
    }
}

/// Must follow all mutations, which can add or remove a sysctl.
pub(super) fn fail_if_forbidden(request: &Request<'_>, pod: &mut Object) {
    if let Some(message) = forbidden_sysctl(request, pod) {
        pod.set(&["status", "phase"], "Failed");
        pod.set(&["status", "reason"], "SysctlForbidden");
        pod.set(
            &["status", "message"],
            format!("Pod was rejected: {message}"),
        );
    }
}

fn forbidden_sysctl(request: &Request<'_>, pod: &Object) -> Option<String> {
    if is_task(pod) || pod_rules::is_static(pod.uid()) {
        return None;
    }
    sysctls(pod)
        .iter()
        .find_map(|sysctl| refusal(request, sysctl))
}

/// Swarm and Compose services may set any namespaced sysctl, as in Docker. Anybody can give a pod their label, so
/// only an administrator may add one that is not allowed for all pods.
pub(super) struct ServiceSysctls;

#[async_trait]
impl Plugin for ServiceSysctls {
    fn handles(&self, request: &Request<'_>) -> bool {
        !request.kind.custom && ordinary_user(request).is_some()
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        let mut added = task_sysctls(object);
        if !added.is_empty() {
            let known = request.old.map(task_sysctls).unwrap_or_default();
            added.retain(|sysctl| !known.contains(sysctl));
        }
        if let Some(message) = added.iter().find_map(|sysctl| refusal(request, sysctl))
            && !is_administrator(request).await?
        {
            return request.forbid(object, &message);
        }
        Ok(())
    }
}

/// The sysctls of the tasks that `object` is or can lead to.
fn task_sysctls(object: &Object) -> Vec<Value> {
    let mut pods = templates(object);
    pods.extend(revision_templates(object).into_iter().flatten());
    let own = (object.kind() == POD.kind).then_some(object);
    let tasks = pods.iter().chain(own).filter(|pod| is_task(pod));
    tasks.flat_map(sysctls).cloned().collect()
}

fn is_task(pod: &Object) -> bool {
    pod.label(orc_swarm::keys::SERVICE).is_some()
}

fn sysctls(pod: &Object) -> &[Value] {
    pod.list(&["spec", "securityContext", "sysctls"])
}

/// `None` if the sysctl is safe or listed.
fn refusal(request: &Request<'_>, sysctl: &Value) -> Option<String> {
    let name = text(sysctl, "name").replace('/', ".");
    let allowed = &request.cluster.settings.config.unsafe_sysctls;
    let is_listed = allowed.iter().any(|pattern| {
        let prefix = pattern.strip_suffix('*');
        prefix.map_or(*pattern == name, |prefix| name.starts_with(prefix))
    });
    (!is_listed && !is_safe_sysctl(&name)).then(|| format!(
        "forbidden sysctl: {name:?} not allowlisted; add it to kubernetes.allowed-unsafe-sysctls in the managers' daemon.json"
    ))
}
