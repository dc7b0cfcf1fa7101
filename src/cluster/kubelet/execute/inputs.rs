//! Gathers the inputs, other than the pod itself, that container specs and volume contents are built from.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_reconcile::object::ResourceExt;

use crate::desired::DesiredPod;
use crate::execute::context::OperationContext;
use crate::sources;
use crate::status::phase::addresses;
use crate::translate::inputs::{PodInputs, SourceKind};

/// `names` lists the ConfigMaps and Secrets to read.
pub(crate) async fn gather_inputs(
    ctx: &OperationContext,
    desired: &DesiredPod,
    names: BTreeSet<(SourceKind, String)>,
) -> Result<PodInputs> {
    let deps = &ctx.shared.deps;
    let capacity = ctx.shared.capacity();
    Ok(PodInputs {
        node: deps.node.clone(),
        address: deps.address,
        cpu_milli: capacity.cpu_milli,
        memory_bytes: capacity.memory_bytes,
        addresses: addresses(&ctx.state, desired, deps.address),
        service_links: ctx.shared.service_links(desired),
        sources: sources::read(&*deps.objects, desired.pod.namespace(), names).await?,
    })
}
