//! Expresses the platforms of a task's images as node affinity. They are always the last two requirements of
//! the term.

use k8s_openapi::api::core::v1::NodeSelectorRequirement;
use orc_base::{Error, Result};
use orc_host::image::platform::node_architectures;
use orc_host::swarm::TaskSpec;

/// The label with a node's operating system.
pub const OS: &str = "kubernetes.io/os";
/// The label with a node's architecture.
pub const ARCH: &str = "kubernetes.io/arch";

/// Selects the nodes that can run all images of a task. Fails with `Invalid` if the images have no
/// architecture in common.
pub(super) fn requirements(task: &TaskSpec) -> Result<Vec<NodeSelectorRequirement>> {
    let tasks = || std::iter::once(task).chain(task.sidecars.iter().map(|item| &item.task));
    let common = tasks()
        .filter_map(|item| node_architectures(&item.platforms))
        .reduce(|mut common, next| {
            common.retain(|item| next.contains(item));
            common
        });
    let Some(common) = common else {
        return Ok(Vec::new());
    };
    if common.is_empty() {
        let images = tasks()
            .filter(|item| !item.platforms.is_empty())
            .map(|item| {
                format!(
                    "{} is for {}",
                    item.container.image,
                    item.platforms.join(", ")
                )
            });
        return Err(Error::invalid(format!(
            "no Linux node can run the images of a task: {}",
            Vec::from_iter(images).join("; ")
        )));
    }
    let one_of = |key: &str, values: &[&str]| NodeSelectorRequirement {
        key: key.to_owned(),
        operator: "In".to_owned(),
        values: Some(values.iter().copied().map(str::to_owned).collect()),
    };
    Ok(vec![one_of(OS, &["linux"]), one_of(ARCH, &common)])
}

/// Splits the requirements of a task into its constraints and the architectures that run its images.
pub fn split(requirements: &[NodeSelectorRequirement]) -> (&[NodeSelectorRequirement], &[String]) {
    let is_in =
        |item: &NodeSelectorRequirement, key: &str| item.key == key && item.operator == "In";
    match requirements {
        [constraints @ .., os, arch]
            if is_in(os, OS) && os.values.iter().flatten().eq(["linux"]) && is_in(arch, ARCH) =>
        {
            (constraints, arch.values.as_deref().unwrap_or_default())
        }
        _ => (requirements, &[]),
    }
}
