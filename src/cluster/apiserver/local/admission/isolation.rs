//! Rejects pods that require isolation that no node provides, or that set unsafe sysctls.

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
        // Swarm and Compose services may set any namespaced sysctl, as in Docker.
        if pod.label(orc_swarm::keys::SERVICE).is_some() || pod_rules::is_static(pod.uid()) {
            return Ok(());
        }
        let allowed = &request.cluster.settings.config.unsafe_sysctls;
        for sysctl in pod.list(&["spec", "securityContext", "sysctls"]) {
            let name = text(sysctl, "name").replace('/', ".");
            let is_listed = allowed.iter().any(|pattern| {
                let prefix = pattern.strip_suffix('*');
                prefix.map_or(*pattern == name, |prefix| name.starts_with(prefix))
            });
            if !is_listed && !is_safe_sysctl(&name) {
                let message = format!(
                    "forbidden sysctl: {name:?} not allowlisted; add it to kubernetes.allowed-unsafe-sysctls in the managers' daemon.json"
                );
                return request.forbid(pod, &message);
            }
        }
        Ok(())
    }
}
