//! Refuses pods that ask for isolation which no node provides, so that they never run without it.

use async_trait::async_trait;
use orc_kube::kinds::POD;
use orc_kube::{Object, Result};
use serde_json::Value;

use crate::local::admission::request::{Plugin, Request};

pub(super) struct Isolation;

#[async_trait]
impl Plugin for Isolation {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&POD)
    }

    async fn validate(&self, request: &Request<'_>, pod: &Object) -> Result<()> {
        if pod.at(&["spec", "hostUsers"]) == Some(&Value::Bool(false)) {
            return request.forbid(pod, "spec.hostUsers: user namespaces are not supported");
        }
        if pod.text(&["spec", "os", "name"]) == "windows" {
            return request.forbid(pod, "spec.os.name: all nodes run Linux");
        }
        let containers = ["initContainers", "containers"].map(|list| pod.list(&["spec", list]));
        let mut specs = containers.into_iter().flatten().chain(pod.at(&["spec"]));
        if specs.any(|spec| spec["securityContext"]["appArmorProfile"]["type"] == "Localhost") {
            return request.forbid(
                pod,
                "securityContext.appArmorProfile: AppArmor profiles are not supported",
            );
        }
        Ok(())
    }
}
