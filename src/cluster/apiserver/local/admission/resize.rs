//! Rejects resizing a pod beyond its node's allocatable resources.

use async_trait::async_trait;
use orc_kube::kinds::NODE;
use orc_kube::resources::{parse_list, pod_total};
use orc_kube::{Object, Result, Subresource, Target};

use crate::local::admission::request::{Plugin, Request};

pub(super) struct PodResize;

#[async_trait]
impl Plugin for PodResize {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.subresource == Subresource::Resize.name()
    }

    async fn validate(&self, request: &Request<'_>, pod: &Object) -> Result<()> {
        let name = pod.text(&["spec", "nodeName"]);
        if name.is_empty() {
            return Ok(());
        }
        let node = request
            .objects
            .get(&Target::new(&NODE, "", name), "")
            .await?;
        let allocatable = parse_list(node.get(&["status"]), "allocatable");
        for (resource, requested) in pod_total(pod.get(&["spec"]), "requests") {
            if let Some(available) = allocatable
                .get(&resource)
                .filter(|available| **available < requested)
            {
                let message = format!(
                    "node didn't have enough allocatable resources: {resource}, requested: {requested}, allocatable: {available}"
                );
                return request.forbid(pod, &message);
            }
        }
        Ok(())
    }
}
