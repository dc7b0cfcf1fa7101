//! Stops pods that require isolation that no node provides, or that set unsafe sysctls.
//!
//! In Kubernetes, a node fails a pod with a forbidden sysctl. Here the managers have the list of allowed ones, so the
//! pod is created as failed. A controller's pod is refused instead: it would be replaced as fast as the store can write.

use async_trait::async_trait;
use orc_kube::json::text;
use orc_kube::kinds::POD;
use orc_kube::{Object, Result, pod_rules};

use crate::local::admission::pod_security::is_safe_sysctl;
use crate::local::admission::request::{Plugin, Request};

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
    // Swarm and Compose services may set any namespaced sysctl, as in Docker.
    if pod.label(orc_swarm::keys::SERVICE).is_some() || pod_rules::is_static(pod.uid()) {
        return None;
    }
    let allowed = &request.cluster.settings.config.unsafe_sysctls;
    let sysctls = pod.list(&["spec", "securityContext", "sysctls"]).iter();
    let mut names = sysctls.map(|sysctl| text(sysctl, "name").replace('/', "."));
    let name = names.find(|name| {
        let is_listed = allowed.iter().any(|pattern| {
            let prefix = pattern.strip_suffix('*');
            prefix.map_or(pattern == name, |prefix| name.starts_with(prefix))
        });
        !is_listed && !is_safe_sysctl(name)
    })?;
    Some(format!(
        "forbidden sysctl: {name:?} not allowlisted; add it to kubernetes.allowed-unsafe-sysctls in the managers' daemon.json"
    ))
}
