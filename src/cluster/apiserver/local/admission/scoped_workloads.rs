//! Marks the pods for which a scoped user has named an image or a volume, in a namespace without a Pod Security level.
//!
//! Only a node knows whose image a tag means, and which project made a volume. It checks a marked pod as it does all
//! pods under a level. The mark is not in the pod template, where it would restart the pods and a rollback would lose
//! it: it stays on a workload through all updates, and passes to what the workload's controller creates.

use async_trait::async_trait;
use orc_kube::{Object, Reason, Result, Target, kinds};
use orc_swarm::keys::SCOPED_WRITER;

use crate::local::admission::references::images_and_volumes;
use crate::local::admission::request::{Plugin, Request};
use crate::local::admission::scoped::{WORKLOADS, is_scoped_without_level};

pub(super) struct ScopedWorkloads;

#[async_trait]
impl Plugin for ScopedWorkloads {
    fn handles(&self, request: &Request<'_>) -> bool {
        WORKLOADS.contains(&request.kind)
    }

    async fn mutate(&self, request: &Request<'_>, object: &mut Object) -> Result<()> {
        let inherits = match request.old {
            Some(old) => is_marked(old),
            None => has_marked_controller(request, object).await?,
        };
        if inherits || adds_name(request, object).await? {
            object.set(&["metadata", "annotations", SCOPED_WRITER], "true");
        }
        Ok(())
    }
}

fn is_marked(object: &Object) -> bool {
    object.annotation(SCOPED_WRITER).is_some()
}

async fn adds_name(request: &Request<'_>, object: &Object) -> Result<bool> {
    if request.subresource == "status"
        || !is_scoped_without_level(request, object.namespace()).await?
    {
        return Ok(false);
    }
    let known = request.old.map(images_and_volumes).unwrap_or_default();
    Ok(!images_and_volumes(object).is_subset(&known))
}

async fn has_marked_controller(request: &Request<'_>, object: &Object) -> Result<bool> {
    let Some(owner) = object.controller().filter(|_| request.user.is_none()) else {
        return Ok(false);
    };
    let kind = kinds::by_kind(&owner.api_version, &owner.kind);
    let Some(kind) = kind.filter(|kind| WORKLOADS.contains(kind)) else {
        return Ok(false);
    };
    // The controller has read the owner from this replica of the store. If it is gone since, it may have been marked.
    let target = Target::new(kind, object.namespace(), &owner.name);
    match request.objects.get(&target, "0").await {
        Ok(found) => Ok(found.uid() != owner.uid || is_marked(&found)),
        Err(status) if status.reason() == Reason::NotFound => Ok(true),
        Err(status) => Err(status),
    }
}
