//! The plugins that `enable-admission-plugins` enables.

use orc_kube::json::items;
use orc_kube::{Result, Status, Target};

use crate::config::AdmissionPlugin;
use crate::local::admission::request::Request;

pub(super) async fn check(request: &Request<'_>, target: &Target) -> Result<()> {
    for plugin in &request.cluster.settings.config.admission_plugins {
        let message = match plugin {
            // Writes by the control plane and by nodes are exempt.
            AdmissionPlugin::AlwaysDeny
                if request.user.is_some_and(|user| user.node().is_none()) =>
            {
                "admission control is denying all modifications"
            }
            AdmissionPlugin::DenyEscalatingExec
                if matches!(request.subresource, "exec" | "attach") =>
            {
                let pod = request.objects.get(target, "").await?;
                let spec = pod.get(&["spec"]);
                let mut containers = ["initContainers", "containers", "ephemeralContainers"]
                    .into_iter()
                    .flat_map(|list| items(spec, list));
                if containers.any(|container| container["securityContext"]["privileged"] == true) {
                    "cannot exec into or attach to a privileged container"
                } else if ["hostPID", "hostIPC", "hostNetwork"]
                    .iter()
                    .any(|field| spec[field] == true)
                {
                    "cannot exec into or attach to a container that shares a namespace with its host"
                } else {
                    continue;
                }
            }
            _ => continue,
        };
        return Err(Status::forbidden(request.kind, &target.name, message));
    }
    Ok(())
}
