//! Gathers the inputs, other than the pod itself, that container specs and volume contents are built from.

use std::collections::BTreeMap;

use orc_base::{Context, Result};
use orc_reconcile::object::ResourceExt;

use crate::desired::DesiredPod;
use crate::execute::context::OperationContext;
use crate::node::status::allocatable;
use crate::status::phase::addresses;
use crate::translate::inputs::{PodInputs, References};
use crate::translate::{env, security};
use crate::{naming, sources};

pub(crate) async fn gather_inputs(
    ctx: &OperationContext,
    desired: &DesiredPod,
    references: References<'_>,
) -> Result<PodInputs> {
    let deps = &ctx.shared.deps;
    let (mut env_files, mut seccomp_profile) = (BTreeMap::new(), None);
    if let Some((container, services)) = references.container.zip(deps.services.as_ref()) {
        for selector in Vec::from_iter(env::file_keys(container)) {
            let (name, path) = (&selector.volume_name, &selector.path);
            let volume = naming::volume_name(desired.pod.uid(), name);
            let text = services.read_volume_file(&volume, path).await;
            let text =
                text.context(|| format!("couldn't parse env file {path:?} of volume {name:?}"))?;
            env_files.insert((name.clone(), path.clone()), text);
        }
        let profile = security::seccomp(desired, container);
        if let Some(path) = profile.and_then(|profile| profile.localhost_profile.as_ref()) {
            seccomp_profile = Some(services.read_seccomp_profile(path).await?);
        }
    }
    let (info, capacity) = (ctx.shared.host_info.borrow().clone(), ctx.shared.capacity());
    let projected = ctx.state.transient.projected.as_deref();
    Ok(PodInputs {
        node: deps.node.clone(),
        address: deps.address,
        allocatable: allocatable(capacity, &info, &deps.settings.limits),
        memory_bytes: capacity.memory_bytes,
        addresses: addresses(&ctx.state, desired, deps.address),
        service_links: ctx.shared.service_links(desired),
        sources: sources::read(&*deps.objects, desired.pod.namespace(), references.sources).await?,
        env_files,
        seccomp_profile,
        volume_groups: projected
            .map(|projected| projected.groups.clone())
            .unwrap_or_default(),
    })
}
