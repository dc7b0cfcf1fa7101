//! Gathers what the settings of a pod are made of.

use std::collections::BTreeSet;

use orc_base::Result;

use crate::agent::execute::run::Job;
use crate::agent::lower::given::{Given, Sort};
use crate::agent::sources;
use crate::agent::status::phase::addresses;
use crate::agent::unit::DesiredPod;
use crate::object::Facts;

/// What a pod is made with, and the config maps and secrets that are named.
pub(crate) async fn given(
    job: &Job,
    wish: &DesiredPod,
    names: BTreeSet<(Sort, String)>,
) -> Result<Given> {
    let parts = &job.shared.parts;
    let capacity = job.shared.capacity();
    Ok(Given {
        node: parts.node.clone(),
        address: parts.address,
        cpu_milli: capacity.cpu_milli,
        memory_bytes: capacity.memory_bytes,
        addresses: addresses(&job.known, wish, parts.address),
        links: job.shared.links(wish),
        sources: sources::read(&*parts.objects, wish.pod.namespace(), names).await?,
    })
}
