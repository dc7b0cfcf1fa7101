//! Returns [`crate::warnings`] to Kubernetes clients. Nodes and the Swarm API have no use for them.

use async_trait::async_trait;
use orc_kube::{Object, Result};

use crate::auth::decision::SESSION;
use crate::local::admission::request::{Plugin, Request};
use crate::warnings::for_write;

pub(super) struct Warnings;

#[async_trait]
impl Plugin for Warnings {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.subresource.is_empty()
            && request
                .user
                .is_some_and(|user| user.node().is_none() && !user.extra.contains_key(SESSION))
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        for warning in for_write(request.kind, object, request.old) {
            request.warn(warning);
        }
        Ok(())
    }
}
